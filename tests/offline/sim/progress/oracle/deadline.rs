//! Checks that a timeout comes at its deadline, whatever fault has ended before.

use super::Check;
use crate::sim::progress::{
    caller::State,
    plan::{MS, SECOND},
    world::World,
};

impl World {
    /// Checks the request of caller `c`, which ends with a timeout now.
    pub fn observe_timeout(&mut self, c: usize) {
        let Some(deadline) = self.deadline(c) else {
            return;
        };
        if self.now + EARLY_MAX < deadline {
            let early = (deadline - self.now) / MS;
            self.violated(Check::Deadline, format!("c{c} times out {early} ms early"));
        }
        self.check_lateness(c);
        // No audit will see this request again.
        self.check_idle_time(c);
        self.record_timeout(c);
    }

    /// Checks that the request of caller `c`, if it has one, has not outlasted its deadline.
    pub(super) fn check_lateness(&mut self, c: usize) {
        let (Some(deadline), Some(running_since)) = (self.deadline(c), self.running_since(c))
        else {
            return;
        };
        let late = self.now.saturating_sub(deadline.max(running_since));
        if late > self.deadline_margin() {
            let what = format!("c{c} still waits {} ms after its deadline", late / MS);
            self.violated(Check::Deadline, what);
        }
    }

    /// Returns `true` if the request of caller `c` is close enough to its deadline to end `at` that
    /// time.
    pub(super) fn may_give_up_at(&self, c: usize, at: u64) -> bool {
        self.deadline(c).is_some_and(|deadline| deadline <= at + self.deadline_margin())
    }

    /// Returns from when the lockers must be prompt again after the stalls and slow links so far.
    pub(super) fn recovered_at(&self) -> u64 {
        self.delays.disturbed_until(self.now).map_or(0, |until| until + RECOVERY)
    }

    /// Returns the deadline of the request of caller `c`, if it has one that it can reach.
    fn deadline(&self, c: usize) -> Option<u64> {
        let caller = &self.callers[c];
        let State::Requesting(_) = caller.state else {
            return None;
        };
        Some(caller.wait?.requested_at + caller.habit.patience.timeout()?)
    }

    /// Returns by how much a timeout may miss its deadline. A request cannot use less time than a
    /// claim takes, which is two round trips.
    fn deadline_margin(&self) -> u64 {
        MARGIN_MIN.max(2 * (self.oracle.round_trip + self.oracle.backlog_max))
    }
}

/// The most by which a timeout may precede its deadline (G21), whatever the distance or the fault.
const EARLY_MAX: u64 = 100 * MS;

/// The margin of a timeout on a fast network: a few tens of milliseconds.
const MARGIN_MIN: u64 = 50 * MS;

/// The time in which a locker recovers from a fault. It may have to replace a connection, whose
/// timeout is a second, and then join the queues again.
const RECOVERY: u64 = SECOND + 300 * MS;
