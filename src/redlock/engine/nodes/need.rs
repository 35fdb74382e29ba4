//! Finds out how soon the engine's locks and callers [need](Need) a node.

use crate::{
    redlock::{
        connection::{Need, needed_by_lock},
        engine::Engine,
        lease::Share,
        util::{NodeId, NodeSet},
    },
    types::Time,
};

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
    pub(in crate::redlock::engine) fn new() -> Self {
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
}

impl Engine {
    /// Returns the need for `node`, which has been down `since`. This visits every request and
    /// lock. Without `since`, it finds out only whether the need is urgent.
    pub fn need(&self, now: Time, node: NodeId, since: Option<Time>) -> Need {
        let is_urgent = self.is_urgent();
        let Some(since) = since else {
            return Need { is_urgent, ..Need::NONE };
        };
        let is_releasing = self.releases().any(|id| self.pending_nodes(id).contains(node));
        let mut need = Need {
            by: self.login_needed_by(now, node),
            is_overdue: is_releasing,
            is_awaited: self.demand.wait_ends_at.is_some(),
            is_urgent,
            ..Need::NONE
        };
        if self.demand.failed_at > since {
            need = need.with_failure(self.demand.failed_at, self.settings.connect_timeout);
        }
        for request in self.requests.values() {
            let deadline = request.final_deadline().unwrap_or(Time::NEVER);
            if request.requested_at() <= since {
                need.by = need.by.min(deadline);
            } else {
                need = need.with_deadline(now, deadline);
            }
        }
        if self.inquiries.has_round() { need.with_deadline(now, since) } else { need }
    }

    /// Takes the need of the calls that have started since the last time.
    #[inline]
    pub fn take_latest_need(&mut self) -> Need {
        let by = std::mem::replace(&mut self.demand.new_deadline, Time::NEVER);
        Need { by, is_urgent: self.is_urgent(), ..Need::NONE }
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

    /// See [`Need::is_urgent`].
    pub(crate) fn is_urgent(&self) -> bool {
        self.has_locks() || self.demand.wait_ends_at.is_some()
    }

    /// Returns when `node` is needed, apart from requests. They fail at once if refused logins leave
    /// no quorum, so their deadlines must not hasten another login.
    pub(in crate::redlock::engine) fn login_needed_by(&self, now: Time, node: NodeId) -> Time {
        needed_by_lock(now, self.expiry_without(node))
            .min(self.demand.wait_ends_at.unwrap_or(Time::NEVER))
    }

    /// Returns when the first held lock expires that only `node` and other unconnected nodes could
    /// extend, or [`Time::NEVER`] if there is none.
    fn expiry_without(&self, node: NodeId) -> Time {
        let is_available = |other: &NodeId| *other != node && self.sessions.is_ready(*other);
        let available: NodeSet = self.nodes().filter(is_available).collect();
        let mut expiry = Time::NEVER;
        for id in self.leases.select(|lease| lease.phase().is_held()) {
            let lease = &self.leases[id];
            let voters = lease.voters();
            if voters.contains(node) && !self.quorum.is_met_by(voters.within(available)) {
                let members = self.groups.shares_of(id).map(Share::valid_until);
                expiry = members.fold(expiry.min(lease.valid_until()), Time::min);
            }
        }
        expiry
    }
}
