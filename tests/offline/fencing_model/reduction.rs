//! State reduction: normalizes each new state and drops details that cannot affect later steps.

use quorlock::Fencing;

use crate::fencing_model::{
    model::{Broken, Failure, Flaw, Model, Next, Step, granted, set, tokens},
    state::{ATTEMPTS, Acquire, Attempt, Confirm, Lane, Node, Phase, State},
};

impl Model {
    pub fn push(&self, step: Step, mut state: State, broken: Broken, found: &mut Vec<Next>) {
        for a in 0..ATTEMPTS {
            let attempt = &mut state.attempts[a];
            for lane in attempt.lanes.iter_mut().filter(|lane| lane.confirm == Confirm::Counts) {
                lane.stands |= attempt.phase == Phase::Through && !self.repairs;
            }
            if self.repairs && attempt.phase == Phase::Through {
                self.look_after(attempt);
            }
            if self.forgets {
                self.settle(&mut state, a);
            }
        }
        let mut ranks = state.attempts.map(|attempt| attempt.rank);
        ranks.sort_unstable();
        let mut rank = 0;
        for (i, old) in ranks.into_iter().enumerate() {
            if old > 0 && (i == 0 || ranks[i - 1] != old) {
                rank += 1;
                let of = |attempt: &&mut Attempt| attempt.rank == old;
                state.attempts.iter_mut().filter(of).for_each(|attempt| attempt.rank = rank);
            }
        }
        let broken = broken.and(Broken::EXTENSION.when(self.extends_superseded(&state)));
        found.push(Next { step, state, broken });
    }

    fn extends_superseded(&self, state: &State) -> bool {
        let anywhere = self.flaw == Some(Flaw::ExtendAnywhere);
        state.attempts.iter().any(|attempt| {
            let Some(token) = attempt.token() else {
                return false;
            };
            let has = set(attempt, |lane| lane.holds && (lane.stands || anywhere));
            self.quorum().is_met_by(has) && tokens(state).any(|other| other > token)
        })
    }

    /// Drops the details of attempt `a` that can no longer matter.
    fn settle(&self, state: &mut State, a: usize) {
        let may_fail = state.failures > 0;
        let attempt = &mut state.attempts[a];
        let may_return = may_fail && self.failure == Failure::Rewind;
        for (lane, node) in attempt.lanes.iter_mut().zip(&state.nodes) {
            if !may_hold(lane, may_return) {
                lane.stale = false;
                lane.stands = false;
            }
            let lost = !may_hold(lane, may_return)
                || self.is_too_high(lane, node, attempt.number, may_fail);
            if lane.confirm == Confirm::Sent && lost {
                lane.confirm = Confirm::None;
            }
            let counts = self.flaw == Some(Flaw::EarlierRound);
            lane.stale &= counts || may_fail || node.count < attempt.stale;
        }
        if !self.can_get_through(attempt, may_return) {
            attempt.phase = Phase::Out;
        }
        match attempt.phase {
            Phase::Claiming | Phase::Confirming => {}
            Phase::Through => {
                attempt.floor = 0;
                for lane in &mut attempt.lanes {
                    lane.confirm = match lane.confirm {
                        Confirm::Counts => Confirm::None,
                        confirm => confirm,
                    };
                }
                if attempt.lanes.iter().all(|lane| lane.confirm == Confirm::None) {
                    attempt.lanes.iter_mut().for_each(|lane| lane.forget(may_fail, may_return));
                }
            }
            Phase::Out => {
                (attempt.floor, attempt.rank) = (0, 0);
                for (lane, node) in attempt.lanes.iter_mut().zip(&state.nodes) {
                    let raises = may_fail || node.count < attempt.number;
                    if lane.confirm != Confirm::Sent || !raises {
                        lane.confirm = Confirm::None;
                    }
                    lane.forget(may_fail, may_return);
                }
                if attempt.lanes.iter().all(|lane| lane.confirm == Confirm::None) {
                    attempt.number = 0;
                }
            }
        }
        if attempt.lanes.iter().all(|lane| !lane.stale) {
            attempt.stale = 0;
        }
    }

    /// Returns `true` if a confirmation of `number` can neither count nor raise the node's counter.
    fn is_too_high(&self, lane: &Lane, node: &Node, number: u8, may_fail: bool) -> bool {
        use Flaw::{AnyAck, AnyAckOfMembers, EarlierRound};
        let exact = !matches!(self.flaw, Some(AnyAck | AnyAckOfMembers | EarlierRound));
        exact && !may_fail && lane.holds && node.count > number
    }

    fn can_get_through(&self, attempt: &Attempt, may_return: bool) -> bool {
        let may_hold = |lane: &Lane| may_hold(lane, may_return) && !lane.is_out();
        let asks_again = self.quorum().is_met_by(set(attempt, may_hold));
        match attempt.phase {
            Phase::Claiming => asks_again || self.single || self.fencing == Fencing::OneRoundTrip,
            Phase::Confirming => {
                let counts = |lane: &Lane| lane.confirm != Confirm::None;
                let keeps = self.flaw == Some(Flaw::EarlierRound);
                keeps || asks_again || self.quorum().is_met_by(set(attempt, counts))
            }
            Phase::Through => true,
            Phase::Out => false,
        }
    }
}

impl Lane {
    /// Returns `true` if the node failed or denied the lock in an earlier round.
    pub fn is_out(&self) -> bool {
        self.earlier && !self.member
    }

    fn forget(&mut self, may_fail: bool, may_return: bool) {
        (self.member, self.earlier) = (false, false);
        if self.acquire != Acquire::Sent && !(may_fail && self.holds || may_return) {
            self.acquire = Acquire::Done;
        }
    }
}

/// Returns `true` if the node has the key or may still get it. A key that is gone returns only
/// through a repair or, if `may_return` is set, a rewind of the node.
fn may_hold(lane: &Lane, may_return: bool) -> bool {
    let returns = may_return && granted(lane).is_some();
    lane.holds || lane.acquire == Acquire::Sent || lane.repair || returns
}
