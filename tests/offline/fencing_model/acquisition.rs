//! A client's transitions until it holds a lock: starting confirmation rounds and taking a token.

use quorlock::{
    Fencing,
    internal::{fence::Fence, nodes::NodeSet},
};

use crate::fencing_model::{
    model::{Broken, Flaw, Model, Next, Step, granted, ids, set, small},
    state::{ATTEMPTS, Attempt, Confirm, Lane, NODES, Phase, State},
};

impl Model {
    /// Adds the step in which attempt `a`, having read the grants of `members`, either takes its
    /// token at once or proposes one to them.
    pub fn decide(&self, state: &State, a: usize, members: NodeSet, found: &mut Vec<Next>) {
        let attempt = &state.attempts[a];
        let old = set(attempt, |lane| lane.member);
        let failed = old.without(members);
        let is_over = !self.quorum().is_met_by(old.without(failed));
        let may = |lane: &Lane| granted(lane).is_some() && !lane.is_out();
        let may_all = members.without(set(attempt, may)).is_empty();
        let acts = match attempt.phase {
            Phase::Claiming => true,
            Phase::Confirming => is_over,
            Phase::Through | Phase::Out => false,
        };
        if !acts || !may_all || !self.quorum().is_met_by(members) {
            return;
        }
        let mut fence = self.fence(attempt);
        for node in members {
            fence.record_grant(node, u64::from(granted(&attempt.lanes[node.index()]).unwrap()));
        }
        if attempt.phase == Phase::Claiming
            && let Some((token, standing)) = fence.one_round_token(members, self.quorum())
        {
            let token = small(token.get());
            let step = Step::TakeAtOnce { attempt: a, token, read: members };
            return self.get_through(*state, a, step, token, standing, found);
        }
        fence.propose(members);
        let next = self.proposed(state, a, &fence);
        assert_eq!(fence, self.fence(&next.attempts[a]), "it depends on more than was told");
        let number = next.attempts[a].number;
        let step = Step::Propose { attempt: a, number, to: members };
        self.push(step, next, Broken::default(), found);
    }

    fn proposed(&self, state: &State, a: usize, fence: &Fence) -> State {
        let mut next = *state;
        let number = small(fence.proposed());
        let attempt = &mut next.attempts[a];
        for (id, lane) in ids().zip(&mut attempt.lanes) {
            if lane.confirm == Confirm::Sent {
                attempt.stale = attempt.number;
                lane.stale = true;
            }
            assert!(!lane.earlier, "a third round");
            lane.earlier = lane.member;
            lane.member = fence.members().contains(id);
            let is_asked =
                lane.member || matches!(self.flaw, Some(Flaw::AnyAck | Flaw::LateGrants));
            let counts_already = self.flaw == Some(Flaw::EarlierRound)
                && lane.confirm == Confirm::Counts
                && number == attempt.number;
            lane.confirm = match is_asked {
                true if counts_already => Confirm::Counts,
                true => Confirm::Sent,
                false => Confirm::None,
            };
        }
        attempt.phase = Phase::Confirming;
        attempt.number = number;
        attempt.rank = LATEST;
        next
    }

    pub fn take(&self, state: &State, a: usize, found: &mut Vec<Next>) {
        let attempt = &state.attempts[a];
        if attempt.phase != Phase::Confirming {
            return;
        }
        let by = set(attempt, |lane| lane.confirm == Confirm::Counts);
        if let Some(token) = self.fence(attempt).confirmed(by, self.quorum()) {
            let token = small(token.get());
            let step = Step::Take { attempt: a, token, by };
            self.get_through(*state, a, step, token, by, found);
        }
    }

    fn get_through(
        &self,
        mut next: State,
        a: usize,
        step: Step,
        token: u8,
        standing: NodeSet,
        found: &mut Vec<Next>,
    ) {
        let attempt = &mut next.attempts[a];
        if !self.single
            && attempt.phase == Phase::Claiming
            && self.quorum().is_met_by(set(attempt, |lane| lane.holds))
        {
            attempt.rank = LATEST;
        }
        let mut broken = Broken::REAL_TIME.when(token < attempt.floor + self.holders);
        let (rank, reads) = (attempt.rank, attempt.reads);
        let is_apart = |other: &&Attempt| other.phase == Phase::Through && !(reads && other.reads);
        for other in next.attempts.iter().filter(is_apart) {
            let both = rank != 0 && other.rank != 0;
            let in_order = (rank < other.rank) == (token < other.number);
            broken = broken
                .and(Broken::UNIQUE.when(token.abs_diff(other.number) < self.holders))
                .and(Broken::INSTANTS.when(both && !in_order));
        }
        let attempt = &mut next.attempts[a];
        attempt.phase = Phase::Through;
        attempt.number = token;
        for (id, lane) in ids().zip(&mut attempt.lanes) {
            lane.stands = standing.contains(id);
            lane.joining = self.repairs && !lane.stands && granted(lane).is_some();
        }
        self.push(step, next, broken, found);
    }

    /// Rebuilds the client's `Fence` from the replies that it has read.
    fn fence(&self, attempt: &Attempt) -> Fence {
        let mut fence = Fence::default();
        fence.begin(if self.single { Fencing::OneRoundTrip } else { self.fencing }, NODES);
        for (id, lane) in ids().zip(&attempt.lanes) {
            if let (true, Some(count)) = (lane.member || lane.earlier, granted(lane)) {
                fence.record_grant(id, u64::from(count));
            }
        }
        for members in [set(attempt, |lane| lane.earlier), set(attempt, |lane| lane.member)] {
            if !members.is_empty() {
                fence.propose(members);
            }
        }
        fence
    }

    /// Returns `true` if node `n`'s reply `count` confirms the current round's proposal.
    pub fn counts(&self, attempt: &Attempt, n: usize, count: u8) -> bool {
        let (lane, mut fence) = (attempt.lanes[n], self.fence(attempt));
        let id = ids().nth(n).unwrap();
        let counts = fence.is_confirmed_by(id, u64::from(count), !attempt.reads);
        for (id, lane) in ids().zip(&attempt.lanes) {
            if let (false, Some(count)) = (lane.member, granted(lane)) {
                fence.record_grant(id, u64::from(count));
            }
        }
        let counts_later = fence.is_confirmed_by(id, u64::from(count), !attempt.reads);
        assert_eq!(
            counts, counts_later,
            "a grant that is read in the second round makes a difference"
        );
        match self.flaw {
            Some(Flaw::AnyAck) => true,
            Some(Flaw::AnyAckOfMembers) => lane.member,
            Some(Flaw::LateGrants) => u64::from(count) == fence.proposed(),
            _ => counts,
        }
    }
}

/// A rank that is later than all others.
pub const LATEST: u8 = ATTEMPTS as u8 + 1;
