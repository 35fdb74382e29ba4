//! Checks that a holder that watches its lock learns of the waiters in other processes.

use quorlock::internal::kind::LockKind;

use super::{Check, POLL, Streak};
use crate::sim::progress::{
    caller::{Hold, State},
    plan::{Lock, MS, Patience},
    world::World,
};

impl World {
    /// Returns `true` if caller `c` may get `hold` beyond the limit on handoffs.
    pub(super) fn may_exceed_handoffs(&self, c: usize, hold: &Hold) -> bool {
        let caches = self.plan.processes[self.callers[c].habit.process].lease_cache > 0;
        // A cache does not wait for the first reply to its watch, which starts when the lock is idle.
        let Streak { began, watched_at, .. } = self.oracle.streaks[hold.token.as_str()];
        let watched_from = watched_at.filter(|_| caches).unwrap_or(0);
        let waited = self.known_waiter(c, hold.lock).map(|since| since.max(watched_from));
        self.plan.hand_overs > 0
            && (caches || self.now <= began + LOCAL_MAX + self.oracle.round_trip)
            && waited.is_none_or(|since| self.now <= since + self.oracle.round_trip)
    }

    /// Records that a node has sent `reply` to a watch.
    pub fn observe_watch(&mut self, reply: &[u8]) {
        let reply = String::from_utf8_lossy(reply);
        for token in reply.split_ascii_whitespace() {
            if let Some(streak) = self.oracle.streaks.get_mut(token) {
                streak.watched_at.get_or_insert(self.now);
            }
        }
    }

    /// Checks that the signal of caller `c` has fired if its lock has had a waiter for long enough.
    pub(super) fn check_wanted(&mut self, c: usize) {
        let watches = self.plan.processes[self.callers[c].habit.process].watches;
        let hold = self.callers[c].hold(self.time()).filter(|hold| watches && !hold.is_wanted);
        let since = hold.and_then(|hold| Some(self.known_waiter(c, hold.lock)?.max(hold.since)));
        let bound = self.step() + if self.plan.may_poll() { POLL } else { 0 };
        if since.is_some_and(|since| self.now > since + bound) {
            self.violated(Check::Wanted, format!("c{c} does not hear of a waiter"));
        }
    }

    /// Records the signal of caller `c`, and checks that another request explains it.
    pub fn observe_wanted(&mut self, c: usize) {
        self.trace(|| format!("c{c} hears of a waiter"));
        let has_rival = self.rivals(c).map(|it| &self.callers[it]).any(|rival| {
            rival.wait.is_some() || rival.rested_at > 0 && rival.rested_at + self.step() >= self.now
        });
        // A stopped process leaves its entry behind, or reads the news late.
        if !has_rival && self.plan.faults.is_empty() {
            self.violated(Check::Wanted, format!("c{c} hears of a waiter that does not exist"));
        }
        if let State::Holding(hold) = &mut self.callers[c].state {
            hold.is_wanted = true;
        }
    }

    /// Returns since when caller `c` can have seen another process in the queues of `lock`.
    fn known_waiter(&self, c: usize, lock: Lock) -> Option<u64> {
        let has_queue = self.plan.has_queue && !self.plan.fills_memory();
        let running_since = self.running_since(c).filter(|_| has_queue)?;
        let joined_at = |other: usize| {
            let (habit, wait) = (self.callers[other].habit, self.callers[other].wait?);
            // A request for several keys or slots may be queued for another one.
            let is_queued = habit.patience == Patience::Patient
                && habit.process != self.callers[c].habit.process
                && !matches!(habit.lock.kind, LockKind::MultiResource | LockKind::AnySlot)
                && habit.lock.overlaps(lock)
                && !habit.lock.shares_with(lock);
            // It joins only after the requests ahead of it on its own locker.
            let peers = self.rivals(other).map(|it| &self.callers[it]);
            let peers = peers.filter(|it| it.habit.process == habit.process);
            let mut since = wait.requested_at.max(self.recovered_at());
            since = since.max(self.held_back_until(other));
            for peer in peers {
                // An earlier request that could share `lock` is itself no reason for the signal.
                let is_ahead = peer.wait.is_some_and(|it| it.requested_at < wait.requested_at);
                if is_ahead && peer.habit.lock.shares_with(lock) {
                    return None;
                }
                since = since.max(peer.rested_at);
            }
            // While it was frozen, a client that may not publish can have removed it without notice.
            let running_since = self.running_since(other).filter(|_| is_queued)?;
            let absence =
                if running_since > wait.requested_at { self.absence(other) } else { self.step() };
            Some((since + self.step()).max(running_since + absence))
        };
        Some(self.rivals(c).filter_map(joined_at).min()?.max(running_since))
    }
}

/// How long a lock may pass between the callers of one process while no other waits.
const LOCAL_MAX: u64 = 50 * MS;
