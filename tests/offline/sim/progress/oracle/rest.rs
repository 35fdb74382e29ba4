//! Checks that a locker without requests or locks falls silent, and leaves nothing on the nodes.

use super::{AUDIT, BLOCK, Check};
use crate::sim::progress::{
    caller::State,
    plan::{MS, SECOND, index_of},
    process::Life,
    world::{World, time},
};

impl World {
    /// Checks that process `p` has a reason to write to a node.
    ///
    /// After its last request or lock, a locker releases, leaves the queues, and answers the grants
    /// and calls that have crossed those commands. That takes no longer than a turn.
    pub fn check_silence(&mut self, p: usize) {
        let Life::Running { since } = self.processes[p].life else {
            return;
        };
        let mut callers = self.callers.iter().filter(|caller| caller.habit.process == p);
        let since = callers.try_fold(since.max(self.recovered_at()), |since, caller| {
            let is_resting = matches!(caller.state, State::Pausing | State::Exiting | State::Done);
            is_resting.then_some(since.max(caller.rested_at))
        });
        let bound = self.plan.processes[p].lease_cache + self.step();
        if let Some(since) = since.filter(|since| self.now > since + bound) {
            let what = format!("p{p} writes {} ms after its last lock", (self.now - since) / MS);
            self.violated(Check::Silence, what);
        }
    }

    /// Ends the schedule after the last caller is done, and checks what is left on the nodes.
    pub(super) fn check_residue(&mut self) {
        if self.faults_left > 0 || !(0..self.callers.len()).all(|c| self.is_done(c)) {
            return;
        }
        // The lockers clean up, the last reservation lapses, and the nodes notice its expiry.
        let done_since = *self.oracle.done_since.get_or_insert(self.now);
        let done_since = done_since.max(self.recovered_at());
        if self.now < done_since + self.plan.lease_cache() + self.step() + BLOCK + AUDIT {
            return;
        }
        // Whatever a killed process has left must expire.
        if self.processes.iter().any(|process| matches!(process.life, Life::Killed { .. })) {
            self.now += self.plan.ttl.max(QUEUE_TTL);
            (0..self.nodes.len()).for_each(|n| self.expire_keys(n));
        }
        self.oracle.is_finished = true;
        // A join creates the lock's key before the waiter tracks it. If joins fail, the waiter
        // tracks a key that may be absent, and has no queue to leave.
        let has_filled = self.plan.fills_memory();
        // A waiter whose attempts keep timing out polls without an entry, too.
        let has_polled = has_filled || self.delays.disturbed_until(self.now).is_some();
        for n in 0..self.nodes.len() {
            let (node, now) = (&self.nodes[n], time(self.now));
            let keys = node.server.keys.iter().map(|(name, (_, until))| ("key", name, *until));
            let tails = node.server.sets.iter().map(|(name, (_, until))| ("tail", name, *until));
            // Only its own leave removes the name of an absent key that a waiter has tracked.
            let is_killed = |l: &usize| {
                matches!(self.processes[self.links[*l].process].life, Life::Killed { .. })
            };
            let names =
                node.tracked.iter().filter(|it| !(has_polled && index_of(&it.name).is_some()));
            // The same goes for a holder that has tracked the absent queue of a full node.
            let may_be_absent = |name: &[u8]| index_of(name).is_some() || has_filled;
            let names =
                names.filter(|it| !(may_be_absent(&it.name) && it.links.iter().all(is_killed)));
            let names = names.map(|tracked| ("tracked name", &tracked.name, now));
            let left = keys.chain(tails).chain(names);
            if let Some((what, name, _)) = left.filter(|(_, _, until)| now <= *until).min() {
                let what = format!("the {what} {} is left on n{n}", name.escape_ascii());
                self.violated(Check::Residue, what);
            }
        }
    }

    /// Returns `true` if caller `c` will make no more requests and holds no lock.
    pub(super) fn is_done(&self, c: usize) -> bool {
        let caller = &self.callers[c];
        matches!(caller.state, State::Done)
            || matches!(self.processes[caller.habit.process].life, Life::Killed { .. })
    }
}

/// The lifetime of a queue that no waiter refreshes: two and a half of the longest rechecks.
const QUEUE_TTL: u64 = 75 * SECOND;
