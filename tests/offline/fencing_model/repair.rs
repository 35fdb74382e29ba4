//! A client's transitions while it holds a lock: extensions, and repairs of nodes that lack the
//! key.
//!
//! The crate's own [`Lease`] decides which nodes count, which need repair and when they join. The
//! model omits steps that only make a client know or do less: a repair is in flight whenever the
//! rules allow one, and the client reads its reply at once. It also learns at once that a node has
//! lost the key permanently.

use quorlock::{
    Vote,
    internal::{
        command::Verb,
        kind::LockKind,
        lease::{Lease, Membership},
        nodes::NodeSet,
        session::Command,
        time::Time,
    },
};

use crate::fencing_model::{
    model::{Broken, Flaw, Model, Next, Step, ids, set},
    nodes::{node, slot},
    state::{Acquire, Attempt, NODES, Phase, State},
};

impl Model {
    pub fn hold(&self, state: &State, a: usize, found: &mut Vec<Next>) {
        if !self.repairs {
            return;
        }
        (0..NODES).for_each(|n| self.refuse(state, a, n, found));
        if state.attempts[a].phase == Phase::Through {
            self.begin_extension(state, a, found);
            self.settle_extension(state, a, found);
            for n in 0..NODES {
                self.extend(state, a, n, found);
                self.repair(state, a, n, found);
            }
        }
    }

    /// Adds the step in which an acquire finds another attempt's key, which makes the node eligible
    /// for repair.
    fn refuse(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        if state.attempts[a].lanes[n].acquire == Acquire::Sent
            && state.holder(n).is_some_and(|holder| holder != a)
        {
            let mut next = *state;
            next.begins(a, self.single);
            next.attempts[a].lanes[n].acquire = Acquire::Done;
            self.push(Step::Refuse { attempt: a, node: n }, next, Broken::default(), found);
        }
    }

    /// Adds the step that begins an extension, if that changes the state.
    fn begin_extension(&self, state: &State, a: usize, found: &mut Vec<Next>) {
        let mut next = *state;
        self.with_lease(&mut next.attempts[a], |lease| {
            lease.begin_round(START, START, NodeSet::default());
        });
        next.attempts[a].lanes.iter_mut().for_each(|lane| lane.extended = false);
        if next != *state {
            self.push(Step::BeginExtension { attempt: a }, next, Broken::default(), found);
        }
    }

    /// Adds the step in which node `n` runs the extension, if it has the key and its vote counts.
    fn extend(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        let lane = state.attempts[a].lanes[n];
        if lane.extended || !lane.holds || !self.may_join(&state.attempts[a]) {
            return;
        }
        let mut next = *state;
        let mut counts = false;
        self.with_lease(&mut next.attempts[a], |lease| {
            let id = ids().nth(n).unwrap();
            lease.record_vote(id, self.command(Verb::Extend), Vote::Granted, None);
            counts = lease.standing(id).1;
        });
        if counts {
            next.attempts[a].lanes[n].extended = true;
            self.push(Step::Extend { attempt: a, node: n }, next, Broken::default(), found);
        }
    }

    fn settle_extension(&self, state: &State, a: usize, found: &mut Vec<Next>) {
        let by = set(&state.attempts[a], |lane| lane.extended);
        if !self.quorum().is_met_by(by) {
            return;
        }
        let mut next = *state;
        self.with_lease(&mut next.attempts[a], |lease| {
            if self.flaw == Some(Flaw::JoinedMeanwhile) {
                lease.begin_round(START, START, NodeSet::default());
            }
            lease.admit_joining();
        });
        next.attempts[a].lanes.iter_mut().for_each(|lane| lane.extended = false);
        self.push(Step::Extended { attempt: a, by }, next, Broken::default(), found);
    }

    fn repair(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        if !state.attempts[a].lanes[n].repair {
            return;
        }
        let mut slot = slot(state, n);
        let token = i64::from(state.attempts[a].number);
        if !slot.repair(a, token) {
            return; // The repair stays in flight and may run later.
        }
        let mut next = *state;
        next.nodes[n].count = node(slot).count;
        next.attempts[a].lanes[n].holds = true;
        next.attempts[a].lanes[n].repair = false;
        self.told(&mut next.attempts[a], n, Verb::Repair, Vote::Granted);
        if self.flaw == Some(Flaw::RepairedStands) {
            let lane = &mut next.attempts[a].lanes[n];
            (lane.stands, lane.joining) = (true, false);
        }
        self.push(Step::Repair { attempt: a, node: n }, next, Broken::default(), found);
    }

    /// Passes node `n`'s reply to the attempt's lease.
    pub fn told(&self, attempt: &mut Attempt, n: usize, verb: Verb, vote: Vote) {
        let id = ids().nth(n).unwrap();
        self.with_lease(attempt, |lease| lease.record_vote(id, self.command(verb), vote, None));
    }

    /// Reports the nodes that have permanently lost the key, and sends all repairs that are
    /// allowed.
    pub fn look_after(&self, attempt: &mut Attempt) {
        for n in 0..NODES {
            let lane = attempt.lanes[n];
            let may_return = lane.acquire == Acquire::Sent || lane.repair;
            if (lane.stands || lane.joining) && !lane.holds && !may_return {
                self.told(attempt, n, Verb::Extend, Vote::Refused);
            }
        }
        let mut missing = NodeSet::default();
        self.with_lease(attempt, |lease| {
            if self.flaw == Some(Flaw::RepairedAgain) {
                ids().for_each(|id| lease.command_settled(id, self.command(Verb::Repair)));
            }
            missing = lease.missing(ids());
        });
        for node in missing {
            attempt.lanes[node.index()].repair = true;
        }
        if !self.may_join(attempt) {
            attempt.lanes.iter_mut().for_each(|lane| lane.extended = false);
        }
    }

    /// Returns `true` if the current extension could let a node join.
    fn may_join(&self, attempt: &Attempt) -> bool {
        self.flaw == Some(Flaw::JoinedMeanwhile)
            || attempt.lanes.iter().any(|lane| lane.joined_before)
    }

    fn command(&self, verb: Verb) -> Command {
        Command { lease: self.lease, kind: LockKind::Exclusive, verb, round: 0, key_hash: 0 }
    }

    /// Rebuilds the attempt's `Lease`, runs `act` on it, and stores the result back in the attempt.
    fn with_lease(&self, attempt: &mut Attempt, act: impl FnOnce(&mut Lease)) {
        let mut lease = Lease::extending(&attempt.lanes.map(|lane| {
            let membership = match (lane.stands, lane.joining, lane.joined_before) {
                (true, ..) => Membership::Voting,
                (_, true, true) => Membership::Joining,
                (_, true, false) => Membership::Late,
                _ => Membership::Absent,
            };
            (membership, lane.acquire == Acquire::Sent || lane.repair)
        }));
        act(&mut lease);
        for (id, lane) in ids().zip(&mut attempt.lanes) {
            let (membership, _) = lease.standing(id);
            lane.stands = membership == Membership::Voting;
            lane.joined_before = membership == Membership::Joining;
            lane.joining = lane.joined_before || membership == Membership::Late;
        }
    }
}

const START: Time = Time::from_nanos(0);
