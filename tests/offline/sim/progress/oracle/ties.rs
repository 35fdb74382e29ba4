//! Checks that a try fails only if another client holds the lock or is getting it.

use quorlock::internal::kind::LockKind;

use super::Check;
use crate::sim::progress::{plan::MS, world::World};

impl World {
    /// Records that a try of caller `c` has failed. It is judged when any tie has had time to end.
    pub fn observe_failed_try(&mut self, c: usize) {
        if let Some(wait) = self.callers[c].wait.filter(|_| self.plan.has_only_tries) {
            self.oracle.failed_tries.push_back((c, wait.requested_at, self.now));
        }
    }

    /// Checks that a key of each failed try was held at about its time.
    pub(super) fn check_failed_tries(&mut self) {
        let due = |(.., failed_at): &&(usize, u64, u64)| failed_at + self.tie() <= self.now;
        let count = self.oracle.failed_tries.iter().take_while(due).count();
        for (c, requested_at, _) in self.oracle.failed_tries.drain(..count).collect::<Vec<_>>() {
            // A try can lose to one for several keys, which in turn loses another of those.
            let mut lock = self.callers[c].habit.lock;
            let rivals = self.rivals(c).map(|it| self.callers[it].habit.lock);
            rivals
                .filter(|it| it.kind == LockKind::MultiResource)
                .for_each(|it| lock.keys |= it.keys);
            // A release may still have been on its way, or the lease in a cache.
            let since =
                requested_at.saturating_sub(self.oracle.round_trip + self.plan.lease_cache());
            let is_held = self
                .callers
                .iter()
                .filter_map(|it| it.hold(self.time()))
                .any(|hold| hold.lock.overlaps(lock));
            if !is_held && !lock.each().any(|k| self.oracle.keys[k].changed_at > since) {
                let what =
                    format!("nobody wins beside the try of c{c} at {} ms", requested_at / MS);
                self.violated(Check::Tie, what);
            }
        }
    }

    /// Returns how long a tie may last. Its leader retries for up to three node timeouts.
    pub(super) fn tie(&self) -> u64 {
        3 * (4 * self.oracle.round_trip).max(50 * MS) + self.step()
    }
}
