//! The nodes' transitions: running commands through the model of the scripts, and failing.

use quorlock::{Vote, internal::command::Verb};

use crate::fencing_model::{
    acquisition::LATEST,
    model::{Broken, Failure, Flaw, Model, Next, Step, granted, small},
    scripts::Slot,
    state::{ATTEMPTS, Acquire, Attempt, Confirm, Node, Phase, State},
};

impl Model {
    pub fn acquire(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        let mut slot = slot(state, n);
        let is_joined = slot.key.is_some() && state.joins(a, n);
        if state.attempts[a].lanes[n].acquire != Acquire::Sent || slot.key.is_some() && !is_joined {
            return;
        }
        let run = self.run(&state.nodes[n], &[Flaw::ToldEarlierRun]);
        let before = slot.count;
        let clock = if self.spread.is_some() { state.nodes[n].lost } else { highest(state) };
        let count = slot.acquire(a, run, self.holders.into(), clock.into());
        let is_uncounted = self.flaw == Some(Flaw::UncountedReader) && state.attempts[a].reads;
        let count = if is_uncounted && before > 0 { before } else { count };
        let spread = self.spread.filter(|_| state.nodes[n].restarted || self.unknown_run);
        for extra in 0..=spread.unwrap_or(0) + u8::from(self.jumps) {
            self.acquired(state, a, n, slot, small(count) + extra, found);
        }
    }

    fn acquired(
        &self,
        state: &State,
        a: usize,
        n: usize,
        slot: Slot,
        count: u8,
        found: &mut Vec<Next>,
    ) {
        let mut next = *state;
        next.nodes[n] = Node { count, ..node(slot) };
        next.begins(a, self.single);
        let attempt = &mut next.attempts[a];
        attempt.lanes[n].acquire = Acquire::Granted(count);
        attempt.lanes[n].holds = true;
        if self.single {
            attempt.rank = LATEST;
        }
        if self.repairs && attempt.phase == Phase::Through {
            self.told(attempt, n, Verb::Acquire, Vote::Granted);
        }
        self.push(Step::Acquire { attempt: a, node: n, count }, next, Broken::default(), found);
    }

    pub fn confirm(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        let attempt = &state.attempts[a];
        if attempt.lanes[n].confirm != Confirm::Sent || !attempt.lanes[n].holds {
            return;
        }
        let mut next = *state;
        let Some(count) = self.raise(&mut next, n, attempt.number) else {
            return;
        };
        let counts = attempt.phase != Phase::Out && self.counts(attempt, n, count);
        let lane = &mut next.attempts[a].lanes[n];
        lane.confirm = if counts { Confirm::Counts } else { Confirm::None };
        if counts || next.nodes != state.nodes {
            let step = Step::Confirm { attempt: a, node: n, count };
            self.push(step, next, Broken::default(), found);
        }
    }

    /// Adds the step in which a node runs the confirmation of an earlier round, whose reply must
    /// not count.
    pub fn confirm_late(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        let attempt = &state.attempts[a];
        let lane = attempt.lanes[n];
        if !lane.stale || !lane.holds {
            return;
        }
        let mut next = *state;
        let Some(count) = self.raise(&mut next, n, attempt.stale) else {
            return;
        };
        let lane = &mut next.attempts[a].lanes[n];
        lane.stale = false;
        let counts = self.flaw == Some(Flaw::EarlierRound)
            && attempt.phase == Phase::Confirming
            && lane.confirm == Confirm::Sent
            && self.counts(attempt, n, count);
        if counts {
            lane.confirm = Confirm::Counts;
        }
        if counts || next.nodes != state.nodes {
            let step = Step::StaleConfirm { attempt: a, node: n, count };
            self.push(step, next, Broken::default(), found);
        }
    }

    /// Runs a confirmation on a node that has the key, and returns the new counter. Returns `None`
    /// if the node has restarted since its counter was last incremented.
    fn raise(&self, state: &mut State, n: usize, number: u8) -> Option<u8> {
        let run = self.run(&state.nodes[n], &[Flaw::ToldEarlierRun, Flaw::ConfirmRestarted]);
        let Node { count, restarted, .. } = state.nodes[n];
        let run = if self.unknown_run && restarted && count > 0 { RUN - 1 } else { run };
        let count = small(slot(state, n).confirm(run, number.into())?);
        state.nodes[n].count = count;
        Some(count)
    }

    /// Returns the run ID that a script on `node` uses, which is the previous one under any of
    /// `flaws`.
    fn run(&self, node: &Node, flaws: &[Flaw]) -> u32 {
        let is_wrong = self.flaw.is_some_and(|flaw| flaws.contains(&flaw));
        if node.restarted && is_wrong { RUN - 1 } else { RUN }
    }

    /// Adds the steps in which a client raises an existing counter and ignores the reply.
    pub fn converge(&self, state: &State, n: usize, found: &mut Vec<Next>) {
        if !self.converges || state.nodes[n].count == 0 {
            return;
        }
        for count in state.nodes[n].count + 1..=highest(state) {
            let mut next = *state;
            next.nodes[n].count = count;
            next.nodes[n].restarted &= self.flaw != Some(Flaw::ConvergenceWritesRun);
            self.push(Step::Converge { node: n, count }, next, Broken::default(), found);
        }
    }

    pub fn vanish(&self, state: &State, a: usize, n: usize, found: &mut Vec<Next>) {
        if state.attempts[a].lanes[n].holds {
            let mut next = *state;
            next.attempts[a].lanes[n].holds = false;
            let step = Step::KeyVanishes { attempt: a, node: n };
            self.push(step, next, Broken::default(), found);
        }
    }

    pub fn fail(&self, state: &State, n: usize, found: &mut Vec<Next>) {
        if state.failures == 0 {
            return;
        }
        let holder = state.holder(n);
        let mut next = *state;
        next.failures -= 1;
        let count = state.nodes[n].count;
        let lost = self.spread.map_or(0, |_| count.max(state.nodes[n].lost));
        if let (Failure::Restart, Some(holder)) = (self.failure, holder) {
            // The node keeps the acquire but loses all later writes.
            let mut next = next;
            if let Acquire::Granted(count) = state.attempts[holder].lanes[n].acquire {
                next.nodes[n] = Node { count, restarted: true, lost };
                let step = Step::Fail { node: n, how: self.failure, key_stays: true };
                self.push(step, next, Broken::default(), found);
            }
        }
        let key_stays = self.failure == Failure::Expiry;
        if let Some(holder) = holder.filter(|_| !key_stays) {
            next.attempts[holder].lanes[n].holds = false;
        }
        if self.failure == Failure::Rewind {
            for a in 0..ATTEMPTS {
                if let Acquire::Granted(count) = state.attempts[a].lanes[n].acquire {
                    let mut next = next;
                    next.attempts[a].lanes[n].holds = true;
                    next.nodes[n] = Node { count, restarted: true, lost };
                    let step = Step::Fail { node: n, how: self.failure, key_stays: true };
                    self.push(step, next, Broken::default(), found);
                }
            }
        }
        next.nodes[n] = match self.failure {
            Failure::Restart | Failure::Rewind | Failure::Expiry => {
                Node { count: 0, restarted: true, lost }
            }
            Failure::LostIncrement => {
                Node { count: count.saturating_sub(1), restarted: false, lost }
            }
            Failure::LostCounter => Node { count: 0, restarted: false, lost },
        };
        let step = Step::Fail { node: n, how: self.failure, key_stays };
        self.push(step, next, Broken::default(), found);
    }
}

pub fn slot(state: &State, n: usize) -> Slot {
    let Node { count, restarted, .. } = state.nodes[n];
    let run = if restarted { RUN - 1 } else { RUN };
    Slot { key: state.holder(n), count: count.into(), run }
}

pub fn node(slot: Slot) -> Node {
    Node { count: small(slot.count), restarted: slot.run != RUN, lost: 0 }
}

/// Returns the highest number in the state. The model assumes that a node's clock is above it.
pub fn highest(state: &State) -> u8 {
    let of_attempt = |attempt: &Attempt| {
        let counts = attempt.lanes.iter().filter_map(granted).max();
        counts.unwrap_or(0).max(attempt.number).max(attempt.stale).max(attempt.floor)
    };
    let of_attempts = state.attempts.iter().map(of_attempt);
    of_attempts.chain(state.nodes.map(|node| node.count.max(node.lost))).max().unwrap()
}

/// The current run ID of every node.
pub const RUN: u32 = 1;
