//! Keeps held locks alive: extensions, repairs and the detection of loss.

use super::{Engine, Event};
use crate::{
    error::{ExtendError, LostReason},
    redlock::{
        kind::Verb,
        lease::{BegunExtension, Extension, Lease, Phase, Reporting},
        quorum::Verdict,
        util::{LeaseId, NodeId, NodeSet},
    },
    types::Time,
};

impl Engine {
    /// Starts the lock's next extension if one is due. Postpones the extension if the nodes are
    /// congested, or if commands of other locks are already postponed.
    ///
    /// If repairs are allowed, also repairs the nodes that lack the lock. This is skipped for an
    /// extension that was moved ahead of its regular time.
    pub(super) fn next_extension(&mut self, now: Time, id: LeaseId) {
        let lease = &mut self.leases[id];
        if lease.phase() != Phase::Held {
            return;
        }
        let was_deferred = lease.set_deferred(None);
        self.backlog.remove_lease(id);
        let Some(Extension { node_timeout, reporting, .. }) = lease.due_extension(now) else {
            return;
        };
        let is_first = was_deferred || !self.backlog.has_leases();
        if !is_first || self.nodes.is_congested(now, node_timeout, reporting) {
            return self.backlog.defer_lease(now, id, lease, node_timeout, reporting);
        }
        if lease.is_in_group() {
            self.groups.prepare_extension(id, &mut self.leases);
        }
        let lease = &mut self.leases[id];
        let Some(BegunExtension { targets, shortened_to, is_early }) =
            lease.begin_extension(now, self.settings.drift)
        else {
            return;
        };
        if let Some(until) = shortened_to
            && !lease.is_host()
        {
            self.output.emit(Event::Shortened { lease: id, until });
        }
        self.end_downgraded_guards(now, id);
        self.send_extension(now, id, targets);
        if is_early {
            return;
        }
        let missing = self.repair_targets(id);
        if missing.is_empty() {
            self.leases[id].repairs_done();
        } else {
            self.broadcast(now, id, Verb::Repair, missing);
        }
    }

    /// Sends the extension of lease `id`, whose watch must not take it for another client's change.
    pub(super) fn send_extension(&mut self, now: Time, id: LeaseId, targets: NodeSet) {
        self.watches.expect_change(id, targets);
        self.broadcast(now, id, Verb::Extend, targets);
    }

    /// Reports the outcome of an extension. If the outcome means that the lock is lost, marks it as
    /// lost. Otherwise starts the next extension if one is due.
    #[inline(never)] // Keeps the settling of a plain pair small.
    pub(super) fn settle_extension(
        &mut self,
        now: Time,
        id: LeaseId,
        until: Time,
        verdict: Verdict,
    ) {
        let lease = &mut self.leases[id];
        let (ended, result) =
            lease.end_extension(now, until, verdict, self.nodes.quorum(), &self.settings);
        let loss = result.as_ref().err().and_then(ExtendError::lost_reason);
        if lease.is_host() {
            self.host_extended(now, id, &result);
        } else {
            if lease.link().is_some() {
                self.separation_ended(now, id, &result);
            }
            self.output.extended(&mut self.stats, id, ended, result);
        }
        match loss {
            Some(reason) => self.lose(now, id, reason),
            None => self.next_extension(now, id),
        }
    }

    /// Takes the next step to spread an automatically extended lock to every connected node. The
    /// goal is that each of them holds the lock and votes on its extensions.
    ///
    /// One step is to repair the nodes that lack the lock. The other is to schedule an early
    /// extension, because a node that got the lock late may vote only after an extension.
    #[inline(never)] // Keeps the settling of a plain pair small.
    pub(super) fn spread(&mut self, now: Time, id: LeaseId) {
        let missing = self.repair_targets(id).without(self.leases[id].defended());
        let can_vote = |lease: &Lease, node: NodeId| {
            self.nodes.quarantines().remaining(now, node, lease.keys()).is_none()
                && self.nodes[node].is_ready()
        };
        if self.leases[id].spread(now, missing, can_vote) {
            self.broadcast(now, id, Verb::Repair, missing);
        }
    }

    /// Returns the connected nodes that lack the held lock `id` and should be repaired.
    fn repair_targets(&self, id: LeaseId) -> NodeSet {
        let lease = &self.leases[id];
        if !self.settings.repair || !lease.can_repair(self.nodes.quorum()) {
            return NodeSet::default();
        }
        lease.missing(self.nodes.ids().filter(|node| self.nodes[*node].is_ready()))
    }

    /// Marks a held lock as lost for good. If it had validity left or its defence is prolonged, its
    /// keys keep others out until that ends or the holder releases the lock.
    pub(super) fn lose(&mut self, now: Time, id: LeaseId, reason: LostReason) {
        let lease = &self.leases[id];
        // A host and its members end each other.
        if !lease.phase().is_held() {
            return;
        }
        if lease.is_idle() {
            // No guard would release its remaining keys.
            self.begin_release(now, id, Reporting::Unawaited, NodeSet::default());
            self.waiting().hold_ended(now, id, None);
        } else if lease.is_host() {
            let denial = lease.denial(now, self.nodes.quorum(), &self.settings);
            self.lose_members(now, id, Time::NEVER, reason, denial.as_ref());
        } else if lease.link().is_some() {
            self.lose_member(now, id, reason);
        } else {
            self.record_lost_guard(now, id);
            self.report_loss(now, id, reason);
        }
    }

    /// Ends the validity of a guard's lease, and notifies the guard.
    pub(super) fn report_loss(&mut self, now: Time, id: LeaseId, reason: LostReason) {
        if reason == LostReason::Expired {
            self.record_expiry(now, id);
        }
        let lease = &mut self.leases[id];
        let until = lease.excludes_until();
        let is_needed = lease.needs_defence(reason, lease.is_prolonged(now));
        let failed_extensions = lease.lose(now);
        let is_supervised = lease.is_supervised();
        // A member relies on its host's entry, which the host defends.
        let is_defended = is_needed && lease.link().is_none();
        self.backlog.remove_lease(id);
        self.stats.holds.add(now.since(lease.held_since()));
        if is_defended {
            self.defend(now, id, until);
        }
        self.leave_queue(now, id);
        if is_supervised {
            self.stats.record_loss(reason);
            self.output.emit(Event::Lost { lease: id, reason });
            if !is_defended {
                self.waiting().hold_ended(now, id, None);
            }
        }
        self.output.fail_extensions(id, failed_extensions);
    }
}
