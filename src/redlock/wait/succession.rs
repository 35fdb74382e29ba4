//! Chooses the local waiter to which a lock is handed off.

use std::mem;

use super::{Waiters, Waiting, outlook::View, waiter::State, waiting};
use crate::{
    redlock::{
        keys::Company,
        lease::Lease,
        request::{Obstacle, Request},
        util::{RequestId, RequestTag, Slab},
    },
    types::Time,
};

impl Waiters {
    /// Returns the request that would get `lease` by a handoff.
    ///
    /// That is the first waiter. For a permit or a slot, the waiters whose attempts are in flight
    /// are skipped, because they may be about to get another one. The locker would otherwise never
    /// hold more than it does now.
    #[inline]
    pub(crate) fn successor(
        &self,
        requests: &Slab<Request, RequestTag>,
        lease: &Lease,
    ) -> Option<RequestId> {
        let head = self.next_for(lease);
        if head.is_some() && lease.kind().is_exclusive() {
            return head;
        }
        let (kind, key) = lease.pool()?;
        let entry = self.keys.get(kind, key)?;
        let needs_lease = |id: &RequestId| {
            let request = waiting(requests, *id);
            request.is_idle() || Company::of(request).has_one_place()
        };
        entry.active().find(needs_lease).or_else(|| entry.next_alike())
    }
}

impl Waiting<'_> {
    /// Leaves the entries of request `id` in the nodes' queues to the next local waiter, because
    /// `id` is about to get a permit or a slot by a handoff. The handoff then needs no command.
    /// Returns that waiter.
    pub(crate) fn bequeath_entries(&mut self, now: Time, id: RequestId) -> Option<RequestId> {
        let request = waiting(self.requests, id);
        if !matches!(self.waiters.by_request.at(id.slot()).state, State::Queued(_)) {
            return None;
        }
        let entry = self.waiters.keys.open(request.kind(), request.key());
        let heir = entry.next_alike().filter(|_| request.is_idle())?;
        let terms = |request: &Request| (request.spec().ttl, request.spec().fencing);
        if request.offer().is_some() && terms(request) != terms(waiting(self.requests, heir)) {
            return None;
        }
        entry.activate_next();
        self.waiters.set_listening(id, request, false);
        self.waiters.set_listening(heir, request, true);
        let mut old = mem::take(self.waiter(id));
        if old.survey().is_some_and(|survey| survey.views().any(View::awaits_reply)) {
            self.sessions.iter_mut().for_each(|session| session.redirect_queries(id, heir));
        }
        let new = self.waiter(heir);
        mem::swap(&mut old.state, &mut new.state);
        mem::swap(&mut old.timers, &mut new.timers);
        mem::swap(&mut old.pace, &mut new.pace);
        mem::swap(&mut old.membership, &mut new.membership);
        // The statistics stay with each request.
        mem::swap(&mut old.membership.joined_at, &mut new.membership.joined_at);
        new.failing = old.failing;
        *self.waiter(id) = old;
        self.record_obstacle(heir, Obstacle::Holder(None));
        self.plan(now, heir);
        Some(heir)
    }
}
