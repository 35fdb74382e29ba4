//! Carries out the decisions of [`ReuseRule`]: hands a lease off, or keeps it idle.
//!
//! An idle lease is always watched. A cache hit is its handoff to a request that comes later. The
//! nodes see one long hold, and each handoff checks the validity, so a lost notification can delay a
//! waiter but cannot admit a second holder.

use smallvec::SmallVec;

use crate::{
    redlock::{
        engine::{
            Engine, Event, acquire::Source, release::count_release, reuse::cache::IdleLeases,
        },
        lease::{Reporting, Reuse, ReuseRule},
        request::Spec,
        util::{LeaseId, NodeId, NodeSet, RequestId},
    },
    types::Time,
};

impl Engine {
    /// Returns `true` if the cache has an idle lease that the request `spec` may be able to use.
    pub fn has_cached(&mut self, spec: &Spec<'_>) -> bool {
        spec.is_cached() && {
            spec.kind.write_keys(&mut self.scratch, &self.settings.key_prefix, spec.resource, b"");
            let Self { leases, watches, waiters, scratch, .. } = self;
            IdleLeases { leases, watches, waiters }.contains(scratch)
        }
    }

    /// Applies [`ReuseRule`] to lease `id`, which the request `next` wants.
    #[inline]
    pub(in crate::redlock::engine) fn reuse(
        &self,
        now: Time,
        id: LeaseId,
        next: Option<RequestId>,
    ) -> Reuse {
        // Most releases end here, before any fact is gathered.
        if next.is_none() && !self.leases[id].is_cached() {
            return Reuse::Release;
        }
        self.reuse_rule(now, id, next).decide()
    }

    pub(in crate::redlock::engine) fn reuse_rule(
        &self,
        now: Time,
        id: LeaseId,
        next: Option<RequestId>,
    ) -> ReuseRule<'_> {
        let lease = &self.leases[id];
        let session = |node: &NodeId| &self.nodes[*node];
        let is_usable = |node: &NodeId| {
            session(node).is_ready()
                && !session(node).is_silent(now, lease.node_timeout())
                && !session(node).flushes.distrusts(now)
                && self.nodes.quarantines().remaining(now, *node, lease.keys()).is_none()
        };
        let watched = self.watches.get(id);
        ReuseRule {
            now,
            lease,
            next: next.map(|next| &self.requests[next]),
            usable: self.nodes.ids().filter(is_usable).collect(),
            notifying: self.nodes.ids().filter(|node| session(node).can_report_waiters()).collect(),
            watch: watched.map(|it| it.watch),
            absent: self.watches.absent(id),
            idle_until: if lease.is_idle() { watched.map(|it| it.idle_until) } else { None },
            fits_cache: self.cache.fits(now, lease, &self.stats),
            quorum: self.nodes.quorum(),
            settings: &self.settings,
        }
    }

    /// Hands lease `id` to the local waiter `next`, or keeps it idle. Returns `false` if it must be
    /// released instead.
    #[inline]
    pub(in crate::redlock::engine) fn try_reuse(
        &mut self,
        now: Time,
        id: LeaseId,
        next: Option<RequestId>,
        reporting: Reporting,
    ) -> bool {
        match (self.reuse(now, id, next), next) {
            (Reuse::HandOff, Some(next)) => {
                self.stats.handed_over += 1;
                self.hand_off(now, id, next, reporting);
            }
            (Reuse::Cache { until }, _) if self.leases[id].is_idle() => {
                self.watches.wake_by(id, until)
            }
            (Reuse::Cache { until }, _) => {
                let is_new = next.is_none() && self.watches.get(id).is_none();
                if is_new && !self.cache.admit() {
                    return false;
                }
                self.begin_idling(now, id, until, reporting);
            }
            _ => return false,
        }
        true
    }

    /// Hands an idle lease to request `id`, which is about to ask the nodes, and returns `true` on
    /// success. Releases the idle leases of its keys that it cannot use.
    #[inline(never)] // Keeps the start of other requests short.
    pub(in crate::redlock::engine) fn take_idle(&mut self, now: Time, id: RequestId) -> bool {
        let keys = self.requests[id].keys();
        let mut watched: SmallVec<_, 2> =
            keys.flat_map(|key| self.watches.watchers(&self.leases, key)).collect();
        watched.dedup();
        for idle in watched {
            self.watching().signal_local_waiter(idle);
            let lease = &self.leases[idle];
            let request = &self.requests[id];
            if !lease.is_idle() || !lease.phase().is_held() {
                continue;
            }
            if self.waiters.next_for(lease).is_some_and(|head| head != id) {
                continue;
            }
            let is_same_lock = lease.kind() == request.kind() && lease.key() == request.key();
            if is_same_lock
                && request.spec().is_cached()
                && self.reuse(now, idle, Some(id)) == Reuse::HandOff
            {
                self.cache.record_hit(&mut self.stats);
                self.hand_off(now, idle, id, Reporting::Unawaited);
                return true;
            }
            self.begin_release(now, idle, Reporting::Unawaited, NodeSet::default());
            self.waiting().hold_ended(now, idle, Some(id));
        }
        false
    }

    /// Makes the lock `previous`, which its holder releases, idle under a new ID.
    fn begin_idling(&mut self, now: Time, previous: LeaseId, until: Time, reporting: Reporting) {
        let id = self.end_tenure(now, previous, reporting);
        let next_extension = self.leases[id].begin_idling();
        self.stats.cached += 1;
        self.waiting().hold_continues(id);
        self.inquiries.key_changed(now, Some(self.leases[id].key()), NodeSet::default());
        self.watching().watch_idle(id, until);
        // Keep a timer at the next extension, so that a cache hit, which resumes keep-alive, does
        // not make the event loop's deadline earlier.
        if let Some(at) = next_extension {
            self.watches.wake_by(id, at);
        }
    }

    /// Hands the lock `previous` to the local request `successor`.
    fn hand_off(
        &mut self,
        now: Time,
        previous: LeaseId,
        successor: RequestId,
        reporting: Reporting,
    ) {
        self.waiting().hold_passes(previous);
        let id = self.end_tenure(now, previous, reporting);
        let lease = &mut self.leases[id];
        let request = &mut self.requests[successor];
        let attempt = lease.hand_off(now, request.spec(), &self.settings);
        // A timer would wake the event loop's thread at each cache hit.
        if !self.watches.contains(id) || self.watches.is_dormant(id) {
            lease.plan_watch(now);
        }
        request.aim_at(lease.key());
        if let Some(lease) = request.take_lease() {
            self.abandon_attempt(now, lease);
        }
        self.grant(now, id, successor, attempt, Source::Local);
    }

    /// Ends the tenure of the holder of lock `previous`, or its idle time, without releasing it.
    /// Returns a new ID, so that the holder can no longer extend or release the lock.
    fn end_tenure(&mut self, now: Time, previous: LeaseId, reporting: Reporting) -> LeaseId {
        let id = self.leases.renew(previous);
        count_release(&mut self.stats, now, &self.leases[id]);
        self.watches.disarm(id);
        if reporting == Reporting::Awaited {
            self.output.emit(Event::Released { lease: previous, result: Ok(()) });
        }
        id
    }
}
