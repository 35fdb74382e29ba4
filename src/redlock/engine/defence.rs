//! Starts a guard's watch, writes vanished keys back, and ends the defence of a lost lock.
//! `lease/defence.rs` has the rules.

use std::time::Duration;

use super::{Engine, nodes::upkeep::Chore};
use crate::{
    redlock::{
        kind::Verb,
        lease::Reporting,
        util::{LeaseId, NodeId, NodeSet},
    },
    types::{DEFAULT_TTL, Time},
};

impl Engine {
    /// Reports that a server of `node` was restarted or replaced, and may have lost its keys.
    pub fn handle_restart(&mut self, now: Time, node: NodeId) {
        self.step(now, |engine| engine.node_restarted(now, node));
    }

    pub(super) fn node_restarted(&mut self, now: Time, node: NodeId) {
        self.leases.change_all(|lease| lease.outlive_restart(now, node));
        if self.nodes.quarantines().is_enabled() {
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
        let is_available = |node: &NodeId| {
            self.nodes.is_ready(*node) && !self.upkeep.is_write_back_postponed(id, *node)
        };
        let missing = lease.missing(lease.defended().filter(is_available));
        if lease.is_write_back_due(now, missing) {
            let is_admitted = |node: &NodeId| {
                self.upkeep.admit(now, id, (*node, &mut self.nodes[*node]), Chore::WriteBack)
            };
            let targets = missing.filter(is_admitted).collect();
            self.watches.expect_change(id, targets);
            self.broadcast(now, id, Verb::Repair, targets);
        }
        self.explain_loss(now, id);
    }

    /// Makes the lost lease `id` keep others out until `until`.
    pub(super) fn defend(&mut self, now: Time, id: LeaseId, until: Time) {
        let lease = &mut self.leases[id];
        let is_prolonged = lease.is_prolonged(now);
        lease.defend(until, lease.is_denied(self.nodes.quorum()));
        self.backlog.remove_lease(id);
        if is_prolonged {
            // The keys cover only the last validity, which may end before the caller's next call.
            let targets = self.leases[id].begin_defence_round(now);
            self.send_extension(now, id, targets);
        }
        self.add_guard(id);
        self.write_back(now, id);
    }

    /// Ends the defence of the lease `id`, whose time is up. Its keys are released, because an early
    /// write-back may have given them a later expiry.
    pub(super) fn defence_timeout(&mut self, now: Time, id: LeaseId) {
        self.leases[id].time_out_defence();
        self.release_lease(now, id, Reporting::Unawaited);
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
        self.end_host_defence(now, id, keep_until);
        let is_defending = self.leases.is_defending(id);
        if is_defending {
            self.step(now, |engine| {
                engine.leases[id].set_keep_until(keep_until);
                engine.release_lease(now, id, reporting);
            });
        }
        is_defending
    }

    /// Releases the shared entry that is defended for the lost reader `id`, if that was its last.
    /// The entry stays on the nodes until `keep_until` in either case.
    #[inline]
    pub(super) fn end_host_defence(&mut self, now: Time, id: LeaseId, keep_until: Time) {
        let Some((host, is_last)) = self.groups.remove_lost(id) else {
            return;
        };
        self.step(now, |engine| {
            if let Some(lease) = engine.leases.get_mut(host)
                && lease.phase().excludes_others()
            {
                lease.set_keep_until(lease.keep_until().max(keep_until));
                if is_last && lease.is_defending() {
                    engine.release_lease(now, host, Reporting::Unawaited);
                }
            }
        });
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
        // A waiter's quarantine outlasts a lock with the default TTL anyway.
        let is_long = lease.latest_expiry().since(now) > DEFAULT_TTL;
        let age = self.nodes.token_age(now, lease.token());
        let has_restarted = |node: &NodeId| match age {
            _ if lease.restarted().contains(*node) => is_long,
            Some(age) if lease.is_recovered() || is_long => {
                // A lock from the second of the server's start may predate it, unless the node's
                // URL declares that there were no earlier locks.
                let rounding =
                    Duration::from_secs(u64::from(!self.nodes.quarantines().skips_startup(*node)));
                self.nodes.quarantines().is_younger(now, *node, age + rounding)
            }
            _ => false,
        };
        let restarted: NodeSet = nodes.filter(has_restarted).collect();
        let overdue = lease.overdue(now, self.settings.connect_timeout);
        for node in restarted {
            for key in lease.keys() {
                self.nodes[node].write_release_record(now, key, overdue);
            }
        }
    }
}
