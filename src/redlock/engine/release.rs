//! Ends a holder's tenure: by release, by handoff to a local waiter, or by detaching the lock.

use super::{Engine, Event, Grant};
use crate::{
    redlock::{
        kind::Verb,
        lease::{Lease, Ownership, Phase},
        quorum::Verdict,
        util::{LeaseId, NodeSet, RequestId},
    },
    types::Time,
};

impl Engine {
    /// Hands a lock to a local waiter, or deletes its keys.
    ///
    /// If `reported`, this ends in an [`Event::Released`]. In either case the lease remains until
    /// every node has replied.
    pub fn release(&mut self, now: Time, id: LeaseId, reported: bool) {
        if let Some(successor) = self.handoff_target(now, id) {
            return self.hand_off(now, id, successor, reported);
        }
        self.begin_release(now, id, reported);
        self.settle(now, id);
    }

    /// Releases a guard's lock, even if the engine has freed its lease because it was lost.
    ///
    /// Returns the lease that [`Event::Released`] will name.
    pub fn release_owned(
        &mut self,
        now: Time,
        id: LeaseId,
        owner: Ownership<'_>,
        reported: bool,
    ) -> LeaseId {
        self.quarantines.record_extension(now, owner.min_hold);
        if let Some(lease) = self.leases.get_mut(id) {
            lease.keep_at_least(now, (lease.held_since(), lease.valid_until()), owner.min_hold);
        }
        // A lease that was handed off has a new ID, and its keys belong to the next holder.
        let is_known = self.leases.latest(id).is_some();
        let id = if is_known { id } else { self.recover(now, owner) };
        self.release(now, id, reported);
        id
    }

    /// Creates a lease for a lock that the engine does not know, so that it can be released.
    pub fn recover(&mut self, now: Time, owner: Ownership<'_>) -> LeaseId {
        let (id, lease) = self.leases.claim();
        lease.recover(now, owner, &self.settings);
        id
    }

    /// Releases the one resource named in `owner` from a multi-resource lock, which stays held.
    pub fn release_one(&mut self, now: Time, id: LeaseId, owner: Ownership<'_>) {
        self.quarantines.record_extension(now, owner.min_hold);
        // A lease of its own keeps the release pending on nodes that do not reply.
        let part = self.recover(now, owner);
        let key = self.leases.get(part).map(|part| part.key().to_vec()).unwrap_or_default();
        let mut waiter = None;
        if let Some(lease) = self.leases.get_mut(id) {
            waiter = self.waiters.head(lease.key());
            lease.remove_key(&key);
            let tenure = (lease.held_since(), lease.valid_until());
            if let Some(part) = self.leases.get_mut(part) {
                part.keep_at_least(now, tenure, owner.min_hold);
            }
        }
        self.release(now, part, false);
        // The reduced lock's release will not wake the queue for the original set of resources.
        if let Some(waiter) = waiter {
            self.waiting().retry_now(now, waiter);
        }
    }

    /// Stops extending a lock without releasing it, so that another process can adopt it.
    ///
    /// Its acquire is still sent to nodes that are slow to connect.
    pub fn detach(&mut self, now: Time, id: LeaseId) {
        let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.phase().is_held()) else {
            return;
        };
        lease.detach();
        self.backlog.remove_lease(id);
        self.stats.holds.add(now.since(lease.held_since()));
        self.releasing += 1;
        self.wake_successor(now, id);
        self.settle(now, id);
    }

    /// Disposes of a grant whose caller has gone. An adopted lock stays with its previous holder.
    pub fn decline(&mut self, now: Time, grant: &Grant) {
        if grant.adopted {
            self.detach(now, grant.lease);
        } else {
            self.release(now, grant.lease, false);
        }
    }

    /// Returns `true` if releasing the lock now would hand it to a local waiter.
    pub fn can_hand_off(&self, now: Time, id: LeaseId) -> bool {
        self.handoff_target(now, id).is_some()
    }

    /// Iterates over the released and detached leases that still wait for replies.
    pub fn releases(&self) -> impl Iterator<Item = LeaseId> {
        self.select_leases(|lease| lease.phase().is_given_up())
    }

    /// Returns the number of released and detached leases that still wait for replies.
    pub fn releasing(&self) -> usize {
        self.releasing
    }

    /// Returns the nodes whose replies a released or detached lease is waiting for.
    pub fn pending_nodes(&self, id: LeaseId) -> NodeSet {
        self.leases.get(id).map(Lease::pending_nodes).unwrap_or_default()
    }

    /// Returns `true` if a release is pending on a node that is connected or connecting.
    pub fn has_pending_release(&self) -> bool {
        let disconnected = self.disconnected_nodes();
        self.releases().any(|id| !self.pending_nodes(id).without(disconnected).is_empty())
    }

    /// Gives up a lease, and sends its release to every node that the acquire may have reached.
    pub(super) fn begin_release(&mut self, now: Time, id: LeaseId, reported: bool) {
        let Some(lease) = self.leases.get_mut(id) else {
            return;
        };
        let was_held = match lease.phase() {
            Phase::Detached | Phase::Releasing { .. } => return,
            Phase::Claiming { .. } | Phase::Confirming { .. } if lease.is_adopted() => {
                // A failed adoption leaves the lock to its holder, though its TTL may have changed.
                lease.lose(now);
                return self.wake_successor(now, id);
            }
            Phase::Claiming { .. } | Phase::Confirming { .. } => false,
            Phase::Held | Phase::Extending { .. } => {
                self.stats.holds.add(now.since(lease.held_since()));
                true
            }
            Phase::Lost => true,
        };
        lease.give_up(reported);
        self.send_or_defer_release(now, id, reported);
        self.releasing += 1;
        if was_held {
            self.stats.released += 1;
            self.wake_successor(now, id);
        }
    }

    /// Releases the lease of an attempt whose request will not retry, leaving no reservation.
    pub(super) fn abandon_attempt(&mut self, now: Time, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(id) {
            lease.cancel_reservation();
        }
        self.begin_release(now, id, false);
        self.settle(now, id);
    }

    /// Sends a release, unless it is `reported` and the nodes are congested.
    ///
    /// The timeout of a reported release starts when it is sent. An unreported one has no timeout,
    /// so it can wait in the outboxes.
    pub(super) fn send_or_defer_release(&mut self, now: Time, id: LeaseId, reported: bool) {
        let node_timeout = self.leases.get(id).map(Lease::node_timeout).unwrap_or_default();
        self.backlog.remove_lease(id);
        if reported && self.is_congested(now, node_timeout, true) {
            self.defer_lease(now, id, node_timeout, true);
        } else {
            self.send_release(now, id);
        }
    }

    pub(super) fn send_release(&mut self, now: Time, id: LeaseId) {
        if let Some(targets) = self.leases.get_mut(id).map(|lease| lease.begin_release(now)) {
            self.broadcast(now, id, Verb::Release, targets);
        }
    }

    /// Resends the releases that an ACL has rejected.
    pub(super) fn retry_release(&mut self, now: Time, id: LeaseId) {
        if let Some(targets) = self.leases.get_mut(id).map(Lease::take_release_retries) {
            self.broadcast(now, id, Verb::Release, targets);
        }
    }

    pub(super) fn settle_release(&mut self, now: Time, id: LeaseId, verdict: Verdict) {
        if let Some(lease) = self.leases.get_mut(id) {
            let result = lease.end_release(now, verdict, &self.settings);
            self.emit(Event::Released { lease: id, result });
        }
    }

    /// Tells the local waiters that a lock has ended, and starts the next one's attempt if it is
    /// due.
    pub(super) fn wake_successor(&mut self, now: Time, id: LeaseId) {
        let Some(successor) = self.waiting().lock_ended(now, id) else {
            return;
        };
        let request = self.requests.get_mut(successor.request);
        if let Some(too_early) = request.and_then(|request| request.take_lease()) {
            self.begin_release(now, too_early, false);
            self.settle(now, too_early);
        }
        let step = self.waiting().resume(now, successor);
        self.take_step(now, successor.request, step);
    }

    /// Returns the local waiter that can take over the lock as it is, if any.
    fn handoff_target(&self, now: Time, id: LeaseId) -> Option<RequestId> {
        let lease = self.leases.get(id)?;
        let successor = self.waiters.next_holder(lease)?;
        let request = self.requests.get(successor).filter(|request| !request.is_over(now))?;
        lease.can_hand_off(now, request.spec(), &self.settings).then_some(successor)
    }

    /// Passes a lock to `successor` without contacting any node.
    ///
    /// The lease gets a new ID, so the previous holder can no longer extend or release it.
    fn hand_off(&mut self, now: Time, previous: LeaseId, successor: RequestId, reported: bool) {
        let id = self.leases.renew(previous);
        let (Some(lease), Some(request)) =
            (self.leases.get_mut(id), self.requests.get_mut(successor))
        else {
            return;
        };
        self.stats.holds.add(now.since(lease.held_since()));
        self.stats.released += 1;
        self.stats.handed_over += 1;
        let attempt = lease.hand_off(now, request.spec(), &self.settings);
        let unneeded = request.take_lease();
        if reported {
            self.emit(Event::Released { lease: previous, result: Ok(()) });
        }
        if let Some(lease) = unneeded {
            self.abandon_attempt(now, lease);
        }
        self.grant(now, id, successor, attempt);
        self.settle(now, id);
    }
}
