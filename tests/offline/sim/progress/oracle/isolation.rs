//! Decides for how long earlier timeouts may hold a request back.
//!
//! The idle and order checks allow nothing for timeouts beyond what this module returns. They
//! thereby check that timeouts on one lock do not delay the requests for another.

use crate::sim::progress::{
    plan::{Lock, MS, SECOND},
    world::World,
};

/// A request that has timed out.
pub(super) struct Timeout {
    process: usize,
    lock: Lock,
    length: u64,
    at: u64,
}

impl World {
    /// Records that a node will run a pipeline only after `backlog`.
    pub fn observe_backlog(&mut self, backlog: u64) {
        self.oracle.backlog_max = self.oracle.backlog_max.max(backlog);
    }

    /// Records that the request of caller `c` has timed out.
    pub(super) fn record_timeout(&mut self, c: usize) {
        let habit = self.callers[c].habit;
        let wait = self.callers[c].wait.expect("the caller has waited");
        let length = self.now - wait.requested_at;
        let timeout = Timeout { process: habit.process, lock: habit.lock, length, at: self.now };
        self.oracle.timeouts.push(timeout);
    }

    /// Returns until when timeouts of its own locker may hold back the request of caller `c`, or
    /// zero if they may not.
    ///
    /// While replies are late, timeouts on its own lock may do so for a quarter longer than they
    /// have lasted. Those on other locks may only if the overload is severe.
    pub(super) fn held_back_until(&self, c: usize) -> u64 {
        let habit = self.callers[c].habit;
        let Some(wait) = self.callers[c].wait else {
            return 0;
        };
        let lateness = self.plan.lag() + self.oracle.backlog_max;
        // A stall or a slow link looks like a severe overload.
        let is_disturbed = wait.requested_at < self.recovered_at();
        if lateness == 0 && !is_disturbed {
            return 0;
        }
        let is_severe = is_disturbed || lateness > SEVERE_LATENESS;
        let timeouts = self.oracle.timeouts.iter().rev();
        let recent = timeouts.take_while(|it| wait.requested_at < it.at + RECENT);
        let own = recent.filter(|it| it.process == habit.process);
        let relevant = own.filter(|it| is_severe || it.lock.overlaps(habit.lock));
        match relevant.map(|it| it.length).max() {
            Some(length) => wait.requested_at + length * 5 / 4,
            None => 0,
        }
    }
}

/// The longest time for which a request that is held back may overlook a free lock.
pub(super) const OVERSIGHT_MAX: u64 = 250 * MS;

/// The lateness of replies beyond which the nodes count as severely overloaded.
const SEVERE_LATENESS: u64 = 25 * MS;

/// For how long a timeout may affect new requests.
const RECENT: u64 = SECOND;
