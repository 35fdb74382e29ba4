//! Starts a guard's watch, writes vanished keys back, and ends the defence of a lost lock.
//! `lease/defence.rs` has the rules.

use std::time::Duration;

use super::Engine;
use crate::{
    redlock::{
        kind::Verb,
        lease::{Lease, Reporting},
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

impl Engine {
    /// Returns `true` if a request or a lock remains, including one that is only defended.
    pub fn has_locks(&self) -> bool {
        self.leases.used() > self.releasing
    }

    /// Reports that a server of `node` was restarted or replaced, and may have lost its keys.
    pub fn handle_restart(&mut self, now: Time, node: NodeId) {
        self.step(now, |engine| engine.node_restarted(now, node));
    }

    pub(super) fn node_restarted(&mut self, now: Time, node: NodeId) {
        self.leases.change_all(|lease| lease.outlive_restart(now, node));
        self.watches.restarted(now);
        if self.quarantines.is_enabled() {
            self.waiting().node_restarted(now, node);
        }
    }

    /// Watches the lease `id` for the deletion of its keys.
    pub(super) fn watch_for_deletion(&mut self, id: LeaseId) {
        if self.watches.is_dormant(id) {
            self.watching().arm(id);
        } else {
            self.watching().open(id);
        }
        self.leases.mark(id);
    }

    /// Writes the lock `id` back to the connected nodes that have lost it.
    #[cold]
    pub(super) fn write_back(&mut self, now: Time, id: LeaseId) {
        if !self.settings.repair {
            return;
        }
        let lease = &mut self.leases[id];
        let missing = lease.missing(lease.defended().filter(|node| self.sessions.is_ready(*node)));
        if lease.is_write_back_due(now, missing) {
            self.broadcast(now, id, Verb::Repair, missing);
        }
    }

    /// Makes the lost lease `id` keep others out until `until`.
    pub(super) fn defend(&mut self, now: Time, id: LeaseId, until: Time) {
        let lease = &mut self.leases[id];
        lease.defend(until, lease.is_denied(self.quorum));
        self.backlog.remove_lease(id);
        self.write_back(now, id);
    }

    /// Ends the defence of the lease `id` with its last validity. No guard could release a host later.
    pub(super) fn defence_timeout(&mut self, now: Time, id: LeaseId) {
        if self.leases[id].is_host() {
            self.release_lease(now, id, Reporting::Unawaited);
        } else {
            self.abandon_defence(now, id);
        }
    }

    /// Stops defending the lease `id`, and leaves its keys to expire.
    pub(super) fn abandon_defence(&mut self, now: Time, id: LeaseId) {
        self.leases[id].lose(now);
        self.waiting().hold_ended(now, id, None);
    }

    /// Ends the defence for the lost guard `id`, which its caller has given up. Returns `true` if
    /// that releases the guard's own lease.
    #[inline]
    pub(super) fn end_defence(
        &mut self,
        now: Time,
        id: LeaseId,
        keep_until: Time,
        reporting: Reporting,
    ) -> bool {
        self.end_host_defence(now, id);
        let is_defending = self.is_defending(id);
        if is_defending {
            self.step(now, |engine| {
                engine.leases[id].set_keep_until(keep_until);
                engine.release_lease(now, id, reporting);
            });
        }
        is_defending
    }

    /// Releases the shared entry that is defended for the lost reader `id`, if that was its last.
    #[inline]
    pub(super) fn end_host_defence(&mut self, now: Time, id: LeaseId) {
        if let Some(host) = self.groups.remove_lost(id)
            && self.is_defending(host)
        {
            self.step(now, |engine| engine.release_lease(now, host, Reporting::Unawaited));
        }
    }

    #[inline]
    pub(super) fn is_defending(&self, id: LeaseId) -> bool {
        self.leases.get(id).is_some_and(Lease::is_defending)
    }

    /// Records the release of lock `id` on those of `nodes` that have restarted during its hold. A
    /// waiter that has seen such a restart would otherwise wait for the lock's expiry.
    #[inline]
    pub(super) fn send_release_records(&mut self, now: Time, id: LeaseId, nodes: NodeSet) {
        let lease = &self.leases[id];
        // The engine knows neither the history nor the expiry of a token that a caller supplies.
        let is_supplied = lease.longest_ttl().is_none() || lease.is_adopted();
        if !is_supplied && lease.restarted().is_empty() || lease.keep_until() > now {
            return;
        }
        let is_long = lease.excludes_until().since(now) > UNRECORDED_MAX;
        let age = self.token_age(now, lease.token());
        let has_restarted = |node: &NodeId| match age {
            _ if lease.restarted().contains(*node) => is_long,
            Some(age) if lease.is_recovered() || is_long => {
                // A lock from the second of the server's start may predate it. Only a server of
                // the test kit grants locks in that second.
                let is_for_tests = self.sessions[*node].identity().is_for_tests;
                let rounding = Duration::from_secs(u64::from(!is_for_tests));
                self.quarantines.is_younger(now, *node, age + rounding)
            }
            _ => false,
        };
        let restarted: NodeSet = nodes.filter(has_restarted).collect();
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in restarted {
            for key in lease.keys() {
                self.sessions[node].write_release_record(now, key, overdue);
            }
        }
    }
}

/// The longest remaining validity with which a release leaves no record. With the default TTL, a
/// waiter's quarantine lasts that long anyway.
const UNRECORDED_MAX: Duration = Duration::from_secs(10);
