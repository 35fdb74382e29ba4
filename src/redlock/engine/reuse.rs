//! Carries out the decisions of [`Lease::reuse`]: hands a lease off, or keeps it idle.
//!
//! An idle lease is always watched. A cache hit is its handoff to a request that comes later. The
//! nodes see one long hold, and each handoff checks the validity, so a lost notification can delay a
//! waiter but cannot admit a second holder.

use smallvec::SmallVec;

use super::{Engine, Event, cache::IdleLeases, release::count_release};
use crate::{
    redlock::{
        lease::{Lease, Reuse, ReuseFacts},
        request::Spec,
        util::{LeaseId, NodeId, NodeSet, RequestId},
    },
    types::Time,
};

impl Engine {
    /// Makes the holder of lock `id` the last one of its lease, because a caller knows the token.
    pub fn forbid_reuse(&mut self, id: LeaseId) {
        if let Some(lease) = self.leases.get_mut(id) {
            lease.forbid_reuse();
        }
    }

    /// Returns `true` if the cache has an idle lease that the request `spec` may be able to use.
    pub fn has_cached(&mut self, spec: &Spec<'_>) -> bool {
        spec.is_cached() && {
            spec.kind.write_keys(&mut self.scratch, &self.settings.key_prefix, spec.resource, b"");
            let Self { leases, watches, waiters, scratch, .. } = self;
            IdleLeases { leases, watches, waiters }.contains(scratch)
        }
    }

    /// Returns `true` if a release of lock `id` would hand it off or put it back in the cache,
    /// without a command.
    pub fn releases_locally(&self, now: Time, id: LeaseId) -> bool {
        let next = self.leases.get(id).and_then(|it| self.waiters.successor(&self.requests, it));
        match self.reuse(now, id, next) {
            Reuse::HandOff => true,
            Reuse::Cache { .. } => self.watches.get(id).is_some(),
            Reuse::Release => false,
        }
    }

    /// Releases all idle leases.
    pub fn clear_cache(&mut self, now: Time) {
        for id in self.watches.watchers(&self.leases, None) {
            if let Some(lease) = self.leases.get_mut(id).filter(|lease| lease.is_idle()) {
                lease.forbid_reuse();
                self.settle(now, id);
            }
        }
    }

    /// Applies [`Lease::reuse`] to lease `id`, which the request `next` wants.
    #[inline]
    fn reuse(&self, now: Time, id: LeaseId, next: Option<RequestId>) -> Reuse {
        // Most releases end here, before any fact is gathered.
        match self.leases.get(id).filter(|lease| next.is_some() || lease.is_cached()) {
            Some(lease) => lease.reuse(&self.reuse_facts(now, (id, lease), next)),
            None => Reuse::Release,
        }
    }

    pub(super) fn reuse_facts(
        &self,
        now: Time,
        (id, lease): (LeaseId, &Lease),
        next: Option<RequestId>,
    ) -> ReuseFacts<'_> {
        let session = |node: &NodeId| &self.sessions[node.index()];
        let is_usable = |node: &NodeId| {
            session(node).is_ready()
                && !session(node).is_silent(now, lease.node_timeout())
                && self.quarantines.remaining(now, *node, lease.keys()).is_none()
        };
        let watched = self.watches.get(id);
        ReuseFacts {
            now,
            next: next.and_then(|next| self.requests.get(next)),
            usable: self.nodes().filter(is_usable).collect(),
            notifying: self.nodes().filter(|node| session(node).can_report_waiters()).collect(),
            watch: watched.map(|it| it.watch),
            absent: self.watches.absent(id),
            idle_until: watched.filter(|_| lease.is_idle()).map(|it| it.idle_until),
            fits_cache: self.cache.fits(now, lease, &self.stats),
            quorum: self.quorum,
            settings: &self.settings,
        }
    }

    /// Hands lease `id` to the local waiter `next`, or keeps it idle. Returns `false` if it must be
    /// released instead.
    #[inline]
    pub(super) fn try_reuse(
        &mut self,
        now: Time,
        (id, is_idle): (LeaseId, bool),
        next: Option<RequestId>,
        reported: bool,
    ) -> bool {
        match (self.reuse(now, id, next), next) {
            (Reuse::HandOff, Some(next)) => {
                self.stats.handed_over += 1;
                self.hand_off(now, id, next, reported);
            }
            (Reuse::Cache { until }, _) if is_idle => self.watches.wake_by(id, until),
            (Reuse::Cache { until }, _) => {
                let is_new = next.is_none() && self.watches.get(id).is_none();
                if is_new && !self.cache.admit() {
                    return false;
                }
                self.begin_idling(now, id, until, reported);
            }
            _ => return false,
        }
        true
    }

    /// Hands an idle lease to request `id`, which is about to ask the nodes, and returns `true` on
    /// success. Releases the idle leases of its keys that it cannot use.
    #[inline(never)] // Keeps the start of other requests short.
    pub(super) fn take_idle(&mut self, now: Time, id: RequestId) -> bool {
        let keys = self.requests.get(id).into_iter().flat_map(|request| request.keys());
        let watched: SmallVec<[_; 2]> =
            keys.flat_map(|key| self.watches.watchers(&self.leases, Some(key))).collect();
        for idle in watched {
            self.watching().signal_local_waiter(idle);
            let lease = self.leases.get(idle).filter(|it| it.is_idle() && it.phase().is_held());
            let Some((lease, request)) = lease.zip(self.requests.get(id)) else {
                continue;
            };
            if self.waiters.next_for(lease).is_some_and(|head| head != id) {
                continue;
            }
            let is_same_lock = lease.kind() == request.kind() && lease.key() == request.key();
            if is_same_lock
                && request.spec().is_cached()
                && self.reuse(now, idle, Some(id)) == Reuse::HandOff
            {
                self.cache.record_hit(&mut self.stats);
                self.hand_off(now, idle, id, false);
                return true;
            }
            self.begin_release(now, idle, false, NodeSet::default());
            self.waiting().hold_ended(now, idle, Some(id));
            self.settle(now, idle);
        }
        false
    }

    /// Makes the lock `previous`, which its holder releases, idle under a new ID.
    fn begin_idling(&mut self, now: Time, previous: LeaseId, until: Time, reported: bool) {
        let id = self.end_tenure(now, previous, reported);
        let next_extension = self.leases.get_mut(id).and_then(Lease::begin_idling);
        self.stats.cached += 1;
        self.waiting().hold_continues(id);
        self.inquiries.key_changed(now, self.leases.get(id).map(Lease::key), NodeSet::default());
        self.watching().watch_idle(id, until);
        // Keep a timer at the next extension, so that a cache hit, which resumes keep-alive, does
        // not make the event loop's deadline earlier.
        if let Some(at) = next_extension {
            self.watches.wake_by(id, at);
        }
        self.settle(now, id);
    }

    /// Hands the lock `previous` to the local request `successor`.
    fn hand_off(&mut self, now: Time, previous: LeaseId, successor: RequestId, reported: bool) {
        self.waiting().hold_passes(previous);
        let id = self.end_tenure(now, previous, reported);
        let (Some(lease), Some(request)) =
            (self.leases.get_mut(id), self.requests.get_mut(successor))
        else {
            return;
        };
        let attempt = lease.hand_off(now, request.spec(), &self.settings);
        request.aim_at(lease.key());
        if let Some(lease) = request.take_lease() {
            self.abandon_attempt(now, lease);
        }
        self.grant(now, id, successor, attempt, false);
        self.settle(now, id);
    }

    /// Ends the tenure of the holder of lock `previous`, or its idle time, without releasing it.
    /// Returns a new ID, so that the holder can no longer extend or release the lock.
    fn end_tenure(&mut self, now: Time, previous: LeaseId, reported: bool) -> LeaseId {
        let id = self.leases.renew(previous);
        if let Some(lease) = self.leases.get(id) {
            count_release(&mut self.stats, now, lease);
        }
        self.watches.disarm(id);
        if reported {
            self.emit(Event::Released { lease: previous, result: Ok(()) });
        }
        id
    }
}
