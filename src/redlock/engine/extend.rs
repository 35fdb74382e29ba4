//! Keeps held locks alive: extensions, repairs, downgrades and the detection of loss.

use std::time::Duration;

use super::{Engine, Event};
use crate::{
    error::{Attempt, Ending, ExtendError, LostReason, NodeError, Vote},
    redlock::{
        kind::{Verb, rwlock},
        lease::{Extension, Lease, Phase},
        quorum::Verdict,
        util::{LeaseId, NodeId, NodeSet},
    },
    types::{Time, Ttl, node_timeout::widen},
};

impl Engine {
    /// Extends a lock to `ttl`, counted from the start of the extension. The extension starts after
    /// any earlier one has ended. It can also be postponed while the nodes are congested.
    ///
    /// The outcome is reported as an [`Event::Extended`]. There is no event if this call returns an
    /// error, or if the lock is released or detached first.
    pub fn extend(
        &mut self,
        now: Time,
        id: LeaseId,
        ttl: Ttl,
        node_timeout: Duration,
    ) -> Result<(), ExtendError> {
        let node_timeout = widen(node_timeout, self.distance(), ttl.duration());
        let lease = self.leases.get_mut(id).ok_or(ExtendError::Expired)?;
        if ttl > lease.longest_ttl() {
            self.quarantines.record_extension(now, ttl);
        }
        lease.request_extension(now, ttl, node_timeout)?;
        if lease.phase() == Phase::Held {
            self.next_extension(now, id);
            self.settle(now, id);
        }
        Ok(())
    }

    /// Downgrades an exclusive lock on one resource to a read lock. The caller must then extend the
    /// lock, because the nodes convert it only when they run an extension.
    ///
    /// Each node converts the key in one step, so the lock is never free in between.
    ///
    /// Some nodes may be known to deny the ACL permissions for read locks. If the other nodes
    /// cannot form a quorum, this call fails and the lock stays exclusive.
    pub fn downgrade(&mut self, now: Time, id: LeaseId) -> Result<(), ExtendError> {
        let votes = self.sessions.iter_mut().map(|session| {
            let error = session.check_permissions(now, rwlock::READER, Verb::Acquire).err();
            Vote::NotSent(error.unwrap_or(NodeError::LeftOut))
        });
        let (votes, names) = (votes.collect(), self.names());
        let attempt = Attempt {
            ending: Ending::Voted,
            elapsed: Duration::ZERO,
            names,
            number: 1,
            permit_mismatch: None,
            taken: None,
            votes,
        };
        let validity = self.valid_until(id).since(now);
        if attempt.permanently_failed() > self.quorum.spare() && !validity.is_zero() {
            return Err(ExtendError::NoQuorum { attempt: Box::new(attempt), validity });
        }
        if let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.kind().is_plain()) {
            lease.downgrade();
            self.waiting().hold_ended(now, id, None);
            self.leave_queue(now, id);
        }
        Ok(())
    }

    /// Returns `true` if there is urgent work to get an automatically extended lock onto more
    /// nodes. The work, such as writing the lock to a node that lacks it, is due as soon as the
    /// event loop runs or a reply arrives.
    ///
    /// It should not be delayed. Until it is done, the lock can be lost even if only a minority of
    /// the nodes fails.
    pub fn is_spreading(&self) -> bool {
        self.spreading > 0
    }

    /// Marks every held lock on `resource` as lost, as if a quorum of nodes had replied that they
    /// do not have it. Returns `true` if there was such a lock.
    #[cfg(feature = "testing")]
    pub fn lose_all(&mut self, now: Time, resource: &[u8]) -> bool {
        let key = [&self.settings.key_prefix, resource].concat();
        let held: Vec<_> = self
            .select_leases(|lease| lease.phase().is_held() && lease.keys().any(|it| it == key))
            .collect();
        let has_holder = held.iter().any(|id| self.leases.get(*id).is_some_and(|it| !it.is_idle()));
        held.iter().for_each(|id| self.lose(now, *id, LostReason::Refused));
        has_holder
    }

    /// Starts the lock's next extension if one is due. Postpones the extension if the nodes are
    /// congested, or if commands of other locks are already postponed.
    ///
    /// If repairs are allowed, also repairs the nodes that lack the lock. This is skipped for an
    /// extension that was moved ahead of its regular time.
    pub(super) fn next_extension(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id).filter(|it| it.phase() == Phase::Held) else {
            return;
        };
        let was_deferred = lease.set_deferred(None);
        self.backlog.remove_lease(id);
        let Some((node_timeout, is_requested)) = lease.due_extension(now) else {
            return;
        };
        let is_shared = lease.is_host() || lease.is_member();
        let begins_separation = !was_deferred && lease.is_member() && lease.has_open_extension();
        if begins_separation && !self.admit_separation(id) {
            return;
        }
        let is_first = was_deferred || !self.backlog.has_leases();
        if !is_first || self.is_congested(now, node_timeout, is_requested) {
            return self.defer_lease(now, id, node_timeout, is_requested);
        }
        if is_shared {
            self.prepare_shared_extension(id);
        }
        let (lease, drift) = (self.leases.get_mut(id), self.settings.drift);
        let Some(Extension { targets, shortened_to, is_early }) =
            lease.and_then(|it| it.begin_extension(now, drift))
        else {
            return;
        };
        if let Some(until) =
            shortened_to.filter(|_| !self.leases.get(id).is_some_and(Lease::is_host))
        {
            self.emit(Event::Shortened { lease: id, until });
        }
        if self.leases.get(id).is_some_and(|lease| lease.is_member() && lease.source().is_none()) {
            return self.extend_through_host(now, id, node_timeout);
        }
        self.broadcast(now, id, Verb::Extend, targets);
        if is_early {
            return;
        }
        let missing = self.repair_targets(id);
        if !missing.is_empty() {
            self.broadcast(now, id, Verb::Repair, missing);
        } else if let Some(lease) = self.leases.get_mut(id) {
            lease.repairs_done();
        }
    }

    /// Starts the keep-alive extensions that are next in line and nearly due, so that they share a
    /// write and a batch with the one that has just started.
    pub(super) fn start_nearly_due_extensions(&mut self, now: Time) {
        while let Some(id) = self.lease_timers.first().and_then(|slot| self.leases.id_at(slot)) {
            if !self.leases.get_mut(id).is_some_and(|lease| lease.join_other_extensions(now)) {
                return;
            }
            self.lease_timeout(now, id);
        }
    }

    /// Reports the outcome of an extension. If the outcome means that the lock is lost, marks it as
    /// lost. Otherwise starts the next extension if one is due.
    pub(super) fn settle_extension(
        &mut self,
        now: Time,
        id: LeaseId,
        until: Time,
        verdict: Verdict,
    ) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let (result, is_requested) =
            lease.end_extension(now, until, verdict, self.quorum, &self.settings);
        let loss = result.as_ref().err().and_then(ExtendError::lost_reason);
        if lease.is_host() {
            self.extend_members(now, id, verdict);
        } else {
            let only_separates = lease.only_separates();
            if lease.source().is_some() {
                self.admit_next_separation(now, id);
                if result.is_ok() {
                    self.end_separation(now, id);
                }
            }
            match result {
                _ if only_separates => {}
                Ok(_) => self.stats.extended += 1,
                Err(_) => self.stats.not_extended += 1,
            }
            self.emit(Event::Extended { lease: id, is_requested, result });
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
    pub(super) fn spread(&mut self, now: Time, id: LeaseId) {
        let missing = self.repair_targets(id);
        let can_vote = |lease: &Lease, node: NodeId| {
            self.quarantines.remaining(now, node, lease.keys()).is_none()
                && self.sessions[node.index()].is_ready()
        };
        if self.leases.get_mut(id).is_some_and(|lease| lease.spread(now, missing, can_vote)) {
            self.broadcast(now, id, Verb::Repair, missing);
        }
    }

    /// Returns the connected nodes that lack the held lock `id` and should be repaired.
    fn repair_targets(&self, id: LeaseId) -> NodeSet {
        let lease =
            self.leases.get(id).filter(|it| self.settings.repair && it.can_repair(self.quorum));
        let ready = self.nodes().filter(|node| self.sessions[node.index()].is_ready());
        lease.map(|lease| lease.missing(ready)).unwrap_or_default()
    }

    /// Marks a held lock as lost for good. Any keys that it still has stay on the nodes until they
    /// expire or the holder releases the lock.
    pub(super) fn lose(&mut self, now: Time, id: LeaseId, reason: LostReason) {
        let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.phase().is_held()) else {
            return;
        };
        // An idle lease has no guard that would release its remaining keys.
        if lease.is_idle() {
            self.begin_release(now, id, false, NodeSet::default());
            return self.waiting().hold_ended(now, id, None);
        }
        if lease.is_host() {
            let denial = lease.denial(now, self.quorum, &self.settings);
            return self.lose_members(now, id, Time::NEVER, reason, denial.as_ref());
        }
        let (failed_extensions, is_member) = (lease.lose(now), lease.is_member());
        self.backlog.remove_lease(id);
        self.stats.holds.add(now.since(lease.held_since()));
        let is_supervised = lease.is_supervised();
        self.leave_queue(now, id);
        if is_supervised {
            self.stats.record_loss(reason);
            self.emit(Event::Lost { lease: id, reason });
            self.waiting().hold_ended(now, id, None);
        }
        // A closing locker releases the member next.
        if is_member && reason != LostReason::Closed {
            self.leave_group(now, id, now, false);
        }
        // These events follow `Event::Lost`, because only that event says why the lock was lost.
        for _ in 0..failed_extensions {
            let is_closed = reason == LostReason::Closed;
            let result = Err(if is_closed { ExtendError::Closed } else { ExtendError::Expired });
            self.emit(Event::Extended { lease: id, is_requested: true, result });
        }
    }
}
