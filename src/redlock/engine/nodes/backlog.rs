//! Flow control: defers attempts, extensions and awaited releases while the nodes are congested.
//!
//! A command's timeout and a lock's validity start when the command is queued, so it must not sit
//! after thousands of others. Deferred work resumes when a reply or a closed connection makes room.
//! Work that a caller waits for is also rechecked by a timer, because silent nodes never make room.
//! Attempts also wait here while flushed nodes are paused.

use std::{collections::VecDeque, time::Duration};

use crate::{
    redlock::{
        engine::Engine,
        lease::{DeferredSend, Lease, Phase, Reporting},
        request::Request,
        util::{LeaseId, NodeSet, RequestId, Timers},
    },
    types::Time,
};

/// The acquires, extensions and releases that are postponed until the nodes have fewer unanswered
/// commands.
#[derive(Debug, Default)]
pub(in crate::redlock::engine) struct Backlog {
    /// The locks whose extension or release is postponed, ordered by the end of their validity.
    leases: Timers,
    /// The requests whose next acquire attempt is postponed, oldest first. An entry can be stale,
    /// if its request has since ended or started the attempt.
    requests: VecDeque<RequestId>,
}

impl Backlog {
    pub(in crate::redlock::engine) fn is_empty(&self) -> bool {
        !self.has_leases() && self.requests.is_empty()
    }

    pub(in crate::redlock::engine) fn has_leases(&self) -> bool {
        self.leases.next().is_some()
    }

    /// Postpones the extension or release of a lock until the nodes are less congested.
    pub(in crate::redlock::engine) fn defer_lease(
        &mut self,
        now: Time,
        id: LeaseId,
        lease: &mut Lease,
        node_timeout: Duration,
        reporting: Reporting,
    ) {
        let recheck_at = (reporting == Reporting::Awaited).then(|| now.after(node_timeout));
        lease.set_deferred(Some(DeferredSend { node_timeout, recheck_at }));
        self.leases.set(id.slot(), lease.valid_until());
    }

    pub(in crate::redlock::engine) fn remove_lease(&mut self, id: LeaseId) {
        self.leases.clear(id.slot());
    }
}

impl Engine {
    /// Starts the next acquire attempt of a request, or postpones it if the nodes are congested or
    /// other postponed work is ahead of it.
    pub(in crate::redlock::engine) fn attempt_or_defer(&mut self, now: Time, id: RequestId) {
        if self.must_defer(now, id) {
            self.defer_request(now, id);
        } else {
            self.begin_attempt(now, id);
        }
    }

    /// Returns `true` if an attempt of request `id` would have to be postponed.
    pub(in crate::redlock::engine) fn must_defer(&self, now: Time, id: RequestId) -> bool {
        let request = &self.requests[id];
        // An adoption extends a lock that is running out, so it passes the postponed acquires.
        let is_behind = match request.spec().token {
            Some(_) => self.backlog.has_leases(),
            None => !self.backlog.is_empty(),
        };
        (is_behind || self.is_held_up(now, request)) && !request.is_over(now)
    }

    /// Returns `true` if the nodes are too congested for an attempt of `request`, or were just flushed.
    #[inline]
    fn is_held_up(&self, now: Time, request: &Request) -> bool {
        self.nodes.is_congested(now, request.spec().node_timeout, Reporting::Awaited)
            || self.pause_end_for(now, request).is_some()
    }

    /// Returns the end of a pause that `request` must wait for. A try is repeated only for the vote
    /// of a paused node.
    #[inline]
    fn pause_end_for(&self, now: Time, request: &Request) -> Option<Time> {
        let is_repeat = || request.is_try() && request.attempts() > 0;
        self.nodes.blocking_pause_end(now, is_repeat).filter(|_| request.may_await_pause(now))
    }

    fn defer_request(&mut self, now: Time, id: RequestId) {
        let pause_end = self.pause_end_for(now, &self.requests[id]).unwrap_or(Time::NEVER);
        let request = &mut self.requests[id];
        if !request.is_deferred() {
            request.defer();
            self.backlog.requests.push_back(id);
        }
        // Recheck after one node timeout, or at the request's deadline if that is earlier.
        self.request_timers.set(id.slot(), request.attempt_deadline(now).min(pause_end));
    }

    /// Handles the timer of a request whose acquire attempt was postponed because the nodes had too
    /// many unanswered commands.
    ///
    /// - If the request's time is up, the request fails.
    /// - If the nodes have caught up or have stopped replying, the attempt starts.
    /// - In any other case, the attempt is postponed again.
    pub(in crate::redlock::engine) fn recheck_deferred_request(
        &mut self,
        now: Time,
        id: RequestId,
    ) {
        let request = &self.requests[id];
        if request.is_over(now) {
            self.time_out(now, id);
        } else if self.is_held_up(now, request) {
            self.defer_request(now, id);
        } else {
            self.resume_deferred_request(now, id);
        }
    }

    /// Starts as many postponed commands as the nodes now have room for. Returns `true` if any left
    /// the backlog.
    ///
    /// Extensions and releases alternate with new acquires, so that neither can starve the other.
    #[inline]
    pub(in crate::redlock::engine) fn drain_backlog(&mut self, now: Time) -> bool {
        !self.backlog.is_empty() && self.drain(now)
    }

    #[inline(never)]
    fn drain(&mut self, now: Time) -> bool {
        let mut has_started = false;
        while !self.backlog.is_empty() && self.drain_lease(now) | self.drain_request(now) {
            has_started = true;
        }
        has_started
    }

    fn drain_lease(&mut self, now: Time) -> bool {
        let Some(slot) = self.backlog.leases.first() else {
            return false;
        };
        let lease = &self.leases[self.leases.id_in(slot)];
        let send = lease.deferred().expect("a lease in the backlog is deferred");
        let reporting =
            if send.recheck_at.is_some() { Reporting::Awaited } else { Reporting::Unawaited };
        if self.nodes.is_congested(now, send.node_timeout, reporting) {
            return false;
        }
        self.step(now, |engine| engine.resume_deferred_lease(now));
        true
    }

    fn drain_request(&mut self, now: Time) -> bool {
        let Some(&id) = self.backlog.requests.front() else {
            return false;
        };
        let request = self.requests.get(id).filter(|request| request.is_deferred());
        if request.is_some_and(|request| self.is_held_up(now, request)) {
            return false;
        }
        self.backlog.requests.pop_front();
        if request.is_some() {
            self.step(now, |engine| engine.resume_deferred_request(now, id));
        }
        true
    }

    /// Resumes the postponed extension or release of the lock that expires first.
    fn resume_deferred_lease(&mut self, now: Time) {
        let id = self.leases.id_in(self.backlog.leases.pop().expect("the backlog has a lease"));
        self.resume_lease(now, id);
    }

    /// Resumes each postponed lease once. That sends every release, but an extension is postponed
    /// again if the nodes are congested.
    pub(in crate::redlock::engine) fn resume_all_leases(&mut self, now: Time) {
        let slots: Vec<_> = std::iter::from_fn(|| self.backlog.leases.pop()).collect();
        for slot in slots {
            let id = self.leases.id_in(slot);
            // The release of a host also sends those of its members.
            if self.leases[id].deferred().is_some() {
                self.resume_lease(now, id);
            }
        }
    }

    fn resume_lease(&mut self, now: Time, id: LeaseId) {
        match self.leases[id].phase() {
            Phase::Releasing(_) => self.send_release(now, id, NodeSet::default()),
            _ => self.lease_timeout(now, id),
        }
    }

    fn resume_deferred_request(&mut self, now: Time, id: RequestId) {
        self.requests[id].resume();
        self.request_timers.clear(id.slot());
        if !self.try_join(now, id) {
            self.begin_attempt(now, id);
        }
    }
}
