//! The calls and waits that need the nodes to be connected.

use std::mem;

use super::Nodes;
use crate::types::Time;

/// What callers have asked for, beyond the requests that are pending.
#[derive(Debug)]
pub(in crate::redlock::engine) struct Demand {
    /// The earliest deadline of the calls that the driver has not heard of.
    new_deadline: Time,
    /// When a call last failed or was cancelled.
    failed_at: Time,
    /// When the first caller that waits for a connected quorum gives up.
    wait_ends_at: Option<Time>,
}

impl Demand {
    pub(super) fn new() -> Self {
        Self { new_deadline: Time::NEVER, failed_at: Time::default(), wait_ends_at: None }
    }

    /// Records the start of a call that ends at `deadline`.
    #[inline]
    pub(in crate::redlock::engine) fn record_call(&mut self, deadline: Time) {
        self.new_deadline = self.new_deadline.min(deadline);
    }

    pub(in crate::redlock::engine) fn record_failure(&mut self, now: Time) {
        self.failed_at = now;
    }

    pub(in crate::redlock::engine) fn failed_at(&self) -> Time {
        self.failed_at
    }

    pub(in crate::redlock::engine) fn wait_ends_at(&self) -> Option<Time> {
        self.wait_ends_at
    }

    /// Takes the earliest deadline of the calls that have started since the last time.
    #[inline]
    pub(in crate::redlock::engine) fn take_new_deadline(&mut self) -> Time {
        mem::replace(&mut self.new_deadline, Time::NEVER)
    }
}

impl Nodes {
    pub(in crate::redlock::engine) fn demand(&self) -> &Demand {
        &self.demand
    }

    pub(in crate::redlock::engine) fn demand_mut(&mut self) -> &mut Demand {
        &mut self.demand
    }

    /// Records that a caller waits for a connected quorum until `deadline`.
    pub(crate) fn record_wait(&mut self, deadline: Time) {
        if self.demand.wait_ends_at.is_none_or(|earliest| deadline < earliest) {
            self.demand.wait_ends_at = Some(deadline);
            self.demand.record_call(deadline);
        }
    }

    /// Records that a wait for a connected quorum has ended. Other waits must be recorded again.
    pub(crate) fn end_wait(&mut self) {
        self.demand.wait_ends_at = None;
    }
}
