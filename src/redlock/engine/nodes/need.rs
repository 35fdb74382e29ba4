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

impl Engine {
    /// Returns the need for `node`, which has been down `since`. This visits every request and
    /// lock. Without `since`, it finds out only whether the need is urgent.
    pub fn need(&self, now: Time, node: NodeId, since: Option<Time>) -> Need {
        let is_urgent = self.is_urgent();
        let Some(since) = since else {
            return Need { is_urgent, ..Need::NONE };
        };
        let is_releasing =
            self.leases.releases().any(|id| self.leases.pending_nodes(id).contains(node));
        let mut need = Need {
            by: self.login_needed_by(now, node),
            is_overdue: is_releasing,
            is_awaited: self.nodes.demand().wait_ends_at().is_some(),
            is_urgent,
            ..Need::NONE
        };
        if self.nodes.demand().failed_at() > since {
            need =
                need.with_failure(self.nodes.demand().failed_at(), self.settings.connect_timeout);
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
        let by = self.nodes.demand_mut().take_new_deadline();
        Need { by, is_urgent: self.is_urgent(), ..Need::NONE }
    }

    /// See [`Need::is_urgent`].
    pub(crate) fn is_urgent(&self) -> bool {
        self.leases.has_locks() || self.nodes.demand().wait_ends_at().is_some()
    }

    /// Returns when `node` is needed, apart from requests. They fail at once if refused logins leave
    /// no quorum, so their deadlines must not hasten another login.
    pub(in crate::redlock::engine) fn login_needed_by(&self, now: Time, node: NodeId) -> Time {
        needed_by_lock(now, self.expiry_without(node))
            .min(self.nodes.demand().wait_ends_at().unwrap_or(Time::NEVER))
    }

    /// Returns when the first held lock expires that only `node` and other unconnected nodes could
    /// extend, or [`Time::NEVER`] if there is none.
    fn expiry_without(&self, node: NodeId) -> Time {
        let is_available = |other: &NodeId| *other != node && self.nodes.is_ready(*other);
        let available: NodeSet = self.nodes.ids().filter(is_available).collect();
        let mut expiry = Time::NEVER;
        for id in self.leases.select(|lease| lease.phase().is_held()) {
            let lease = &self.leases[id];
            let voters = lease.voters();
            if voters.contains(node) && !self.nodes.quorum().is_met_by(voters.within(available)) {
                let members = self.groups.shares_of(id).map(Share::valid_until);
                expiry = members.fold(expiry.min(lease.valid_until()), Time::min);
            }
        }
        expiry
    }
}
