//! Keeps a released lock for a later holder in this process.
//!
//! An idle lease is always watched, and is never extended. It exists for one of two reasons:
//!
//! - Its holder has asked for the lease cache. A cache hit is a handoff to a request that comes
//!   later.
//! - It has reached the limit on handoffs, and the nodes have yet to say whether another process
//!   waits.
//!
//! The nodes see one long hold. Each handoff checks the validity, so a lost notification can delay
//! a waiter but cannot admit a second holder.

use smallvec::SmallVec;

use super::Engine;
use crate::{
    redlock::{
        connection::session::Session,
        kind::exclusive,
        lease::Lease,
        request::Spec,
        util::{LeaseId, NodeSet, RequestId},
    },
    types::{Time, Ttl},
};

impl Engine {
    /// Returns `true` if the cache has an idle lease that the request `spec` may be able to use.
    pub fn has_cached(&mut self, spec: &Spec<'_>) -> bool {
        spec.is_cached() && {
            spec.kind.write_keys(&mut self.scratch, &self.settings.key_prefix, spec.resource, b"");
            self.is_cached_here(&self.scratch)
        }
    }

    /// Returns `true` if the lock `key` is an idle lease that no request waits for.
    pub(super) fn is_cached_here(&self, key: &[u8]) -> bool {
        let is_idle = |lease: &Lease| lease.is_idle() && lease.key() == key;
        self.watchers(Some(key))
            .into_iter()
            .any(|id| self.leases.get(id).is_some_and(is_idle) && !self.has_local_waiter(id))
    }

    /// Returns `true` if a release of lock `id` would put it back in the cache without a command.
    pub fn stays_cached(&self, now: Time, id: LeaseId) -> bool {
        self.watches.get(id).is_some() && self.idle_deadline(now, id).is_some()
    }

    /// Releases all idle leases.
    pub fn clear_cache(&mut self, now: Time) {
        for id in self.watchers(None) {
            if self.leases.get(id).is_some_and(Lease::is_idle) {
                self.forbid_idling(now, id);
            }
        }
    }

    /// Keeps the lock that the recovered lease `id` is about to release from being reused.
    pub(super) fn forget_token(&mut self, now: Time, id: LeaseId) {
        for key in self.keys_of(id).map(<[u8]>::to_vec).collect::<Vec<_>>() {
            let holder = self.waiting().holder(exclusive::KIND, &key);
            let token = |id| self.leases.get(id).map(Lease::token);
            if let Some(holder) = holder.filter(|holder| token(*holder) == token(id)) {
                self.forbid_idling(now, holder);
            }
        }
    }

    fn forbid_idling(&mut self, now: Time, id: LeaseId) {
        self.leases.get_mut(id).into_iter().for_each(Lease::forbid_idling);
        self.settle(now, id);
    }

    /// Makes the lock `previous`, which its holder releases, idle under a new ID. Returns `false` if
    /// it must be handed off or released instead.
    #[inline(never)] // Keeps the release of other locks short.
    pub(super) fn try_idle(&mut self, now: Time, previous: LeaseId, reported: bool) -> bool {
        let Some(until) = self.idle_deadline(now, previous) else {
            return false;
        };
        let is_new = self.watches.get(previous).is_none();
        if is_new && !self.has_local_waiter(previous) && !self.cache_credit.admit() {
            return false;
        }
        let id = self.end_tenure(now, previous, reported);
        let next_extension = self.leases.get_mut(id).and_then(|lease| lease.begin_idling(now));
        self.stats.cached += 1;
        self.waiting().hold_continues(id);
        self.inquiries.key_changed(now, self.leases.get(id).map(Lease::key), NodeSet::default());
        self.open_watch(id).into_iter().for_each(|watched| watched.idle_until = until);
        // Keep a timer at the next extension, so that a cache hit, which resumes keep-alive, does
        // not make the event loop's deadline earlier.
        next_extension.into_iter().for_each(|at| self.watches.wake_by(id, at));
        self.settle(now, id);
        true
    }

    /// Returns until when the lock `id` may be idle if its holder releases it now.
    fn idle_deadline(&self, now: Time, id: LeaseId) -> Option<Time> {
        let lease = self.leases.get(id).filter(|lease| lease.may_idle() && !lease.is_idle())?;
        let until = match self.waiters.head(lease.kind(), lease.key()) {
            None if !lease.is_cached() || self.stats.cached >= CACHED_MAX => return None,
            None => lease.cacheable_until(now, self.settings.drift)?,
            Some(next) => {
                // Idle only if another streak of this length fits before `local_until`. A new
                // acquire costs a round trip too, and allows such a streak.
                let is_worthwhile = now.after(now.since(lease.acquired_at())) < lease.local_until();
                let next = self.requests.get(next).filter(|_| is_worthwhile)?;
                let is_at_limit = !lease.can_hand_off(now, next, &self.settings)
                    && lease.suits(now, next, &self.settings);
                is_at_limit.then(|| lease.local_until().min(now.after(lease.node_timeout())))?
            }
        };
        let until = Some(until.min(lease.streak_end())).filter(|until| now < *until)?;
        let can_watch = |it: &Session| it.can_report_waiters() && it.accepts_optional_commands();
        let nodes =
            lease.watchable().filter(|node| can_watch(&self.sessions[node.index()])).collect();
        let is_quiet = match self.watches.get(id).map(|watched| watched.watch) {
            Some(mut watch) => {
                watch.confine_to(nodes);
                watch.is_quiet(self.quorum)
            }
            None => self.quorum.is_met_by(nodes),
        };
        (is_quiet && self.settings.wait_queue && self.settings.max_handoffs > 0).then_some(until)
    }

    fn has_local_waiter(&self, id: LeaseId) -> bool {
        self.leases.get(id).is_some_and(|it| self.waiters.head(it.kind(), it.key()).is_some())
    }

    /// Applies the state of its watch to the held lease `id`: sets the limit on its handoffs and,
    /// if it is idle, hands it off or releases it.
    pub(super) fn settle_retention(&mut self, now: Time, id: LeaseId) {
        let has_waiter = self.has_local_waiter(id);
        let Some((lease, watched)) = self.leases.get_mut(id).zip(self.watches.get(id)) else {
            return;
        };
        let (watch, until) = (watched.watch, watched.idle_until);
        let is_quiet = lease.may_idle() && self.settings.wait_queue && watch.is_quiet(self.quorum);
        // A cache cannot wait for the confirmation, because a try must be answered at once.
        let is_exempt = is_quiet && (lease.is_cached() || watch.is_confirmed(self.quorum));
        lease.exempt_until(match is_exempt {
            true if lease.is_cached() => Time::NEVER,
            true => lease.local_until(),
            false => Time::default(),
        });
        if !lease.is_idle() {
            return;
        }
        let has_purpose = if has_waiter { !is_exempt } else { lease.is_cached() };
        if is_quiet && has_purpose && now < until {
            return self.watches.wake_by(id, until);
        }
        if lease.is_cached() && watch.is_recalled() {
            self.stats.cache_recalls += 1;
            self.cache_credit.recall();
        }
        self.release(now, id, false);
    }

    /// Makes another locker's cache return the lock that the attempt `id` of request `by` was
    /// refused. A try joins no queue, so the holder would not notice it. Any try with `lease_cache`
    /// does this, even if its own lock could not be cached.
    pub(super) fn recall_for_try(&mut self, now: Time, id: LeaseId, by: RequestId) {
        let request = self.requests.get(by);
        let is_caching_try =
            request.is_some_and(|it| it.is_try() && it.spec().lease_cache != Ttl::NONE);
        if is_caching_try && !self.waiting().is_held_here(by) {
            self.delete_empty_queues(now, id, self.nodes().collect());
        }
    }

    /// Hands an idle lease to request `id`, which is about to ask the nodes, and returns `true` on
    /// success. Releases the idle leases of its keys that it cannot use.
    #[inline(never)] // Keeps the start of other requests short.
    pub(super) fn take_idle(&mut self, now: Time, id: RequestId) -> bool {
        let keys = self.requests.get(id).into_iter().flat_map(|request| request.keys());
        let watched: SmallVec<[_; 2]> = keys.flat_map(|key| self.watchers(Some(key))).collect();
        for idle in watched {
            self.signal_local_waiter(idle);
            let lease = self.leases.get(idle).filter(|it| it.is_idle() && it.phase().is_held());
            let Some((lease, request)) = lease.zip(self.requests.get(id)) else {
                continue;
            };
            if self.waiters.head(lease.kind(), lease.key()).is_some_and(|head| head != id) {
                continue;
            }
            let is_same_lock = lease.kind() == request.kind() && lease.key() == request.key();
            if is_same_lock
                && request.spec().is_cached()
                && lease.can_hand_off(now, request, &self.settings)
            {
                self.stats.cache_hits += 1;
                self.cache_credit.hit();
                self.hand_off(now, idle, id, false);
                return true;
            }
            self.begin_release(now, idle, false, NodeSet::default());
            self.waiting().hold_ended(now, idle, Some(id));
            self.settle(now, idle);
        }
        false
    }
}

/// The number of idle leases at which the cache takes no more.
const CACHED_MAX: u64 = 1024;
