//! Decides when a request that was refused tries again.
//!
//! The engine reports events through the public methods of [`Waiting`], which sets the request's
//! timer and sends queries, but never starts an attempt or touches a lease. Nothing here affects
//! safety: a wrong decision only delays a waiter or wastes an attempt.
//!
//! Waiters for one key form a local queue, and only its head makes attempts. After a refusal the
//! head sends `PTTL` to the contended nodes, which also subscribes to changes of the key. It
//! retries when a quorum may be free. If too few nodes send notifications, it polls with backoff
//! instead.

mod availability;
mod fairness;
mod notifications;
mod queue;
mod recent;
mod waiter;

use std::time::Duration;

use self::{
    queue::Queues,
    recent::RecentReleases,
    waiter::{Action, Waiter},
};
use super::{
    connection::session::{Session, TtlQuery},
    kind::LockKind,
    lease::Lease,
    request::Request,
    settings::Settings,
};
use crate::{
    error::{Attempt, NodeError, Vote},
    redlock::{
        quorum::Quorum,
        rules::{HandoffStreak, Supervision},
        util::{
            BySlot, LeaseId, LeaseTag, NodeId, NodeSet, RequestId, RequestTag, Slab, Timers,
            TokenSource,
        },
    },
    types::{Stats, Time},
};

/// The requests of one engine that wait for a lock: their queue for each key, and what each request
/// plans to do next.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    queues: Queues,
    recent: RecentReleases,
    /// The wait state of each request, indexed by the request's slab slot. An entry is initialized
    /// and meaningful only for a request that has a deadline, because other requests never wait.
    by_request: BySlot<Waiter>,
}

impl Waiters {
    /// Returns `true` if no request is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the first request in the queue for `key`.
    pub(super) fn head(&self, key: &[u8]) -> Option<RequestId> {
        self.queues.get(key).map(|queue| queue.head())
    }

    /// Returns the first queued request for exactly the keys that `lease` holds. That request is
    /// the candidate to take over the lock within this process.
    pub(super) fn next_holder(&self, lease: &Lease) -> Option<RequestId> {
        self.queues
            .get(lease.key())
            .filter(|queue| queue.is_for(lease.kind()))
            .map(|queue| queue.head())
    }
}

/// The scheduler of retries for requests that wait for a lock. It is a temporary value that borrows
/// `Waiters` and the other engine fields that scheduling needs.
pub(super) struct Waiting<'a> {
    pub(super) waiters: &'a mut Waiters,
    pub(super) requests: &'a mut Slab<Request, RequestTag>,
    pub(super) leases: &'a Slab<Lease, LeaseTag>,
    pub(super) sessions: &'a mut [Session],
    /// The timer of each request, indexed by the request's slab slot.
    pub(super) timers: &'a mut Timers,
    pub(super) random: &'a mut TokenSource,
    pub(super) stats: &'a mut Stats,
    pub(super) settings: &'a Settings,
    pub(super) quorum: Quorum,
}

/// The action that the engine must take next for a lock request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// Do nothing until the request's timer fires.
    Wait,
    /// Start an attempt to acquire the lock.
    Attempt,
    /// Fail the request, because its deadline passed while other requests were ahead of it in the
    /// local wait queue.
    TimeOut,
}

impl Waiting<'_> {
    /// Decides whether a new request makes its first attempt now or waits, and adds it to the local
    /// wait queue for its key if necessary.
    pub(super) fn request_started(&mut self, now: Time, id: RequestId) -> Step {
        let request = self.requests.get(id);
        let Some((request, deadline)) = request.and_then(|it| Some((it, it.spec().deadline?)))
        else {
            return Step::Attempt;
        };
        let Waiters { queues, by_request, .. } = &mut *self.waiters;
        // A `LocalLocker` has one caller, so its request queues only after a refusal. A request
        // that can share the lock queues only if others already wait.
        let joins = matches!(request.spec().supervision, Supervision::Engine { .. })
            && (request.kind().is_exclusive() || queues.get(request.key()).is_some());
        let is_head = joins.then(|| queues.join(request.kind(), request.key(), id)).flatten();
        by_request.at(id.slot()).begin(is_head.is_some());
        if is_head == Some(false) {
            self.timers.set(id.slot(), deadline);
            return Step::Wait;
        }
        let delay = request.spec().initial_delay.max(self.fairness_delay(now, id));
        if delay.is_zero() {
            return Step::Attempt;
        }
        self.attempt_at(id, now.after(delay));
        Step::Wait
    }

    /// Decides what a request does when its timer fires: make an attempt, time out, or reread the
    /// key's TTL and keep waiting.
    ///
    /// The engine does not call this for a request that it has postponed because of congestion.
    pub(super) fn timer_fired(&mut self, now: Time, id: RequestId) -> Step {
        let Some(request) = self.requests.get(id) else {
            return Step::Wait;
        };
        let is_head = self.waiters.head(request.key()) == Some(id);
        let waiter = self.waiters.by_request.at(id.slot());
        if waiter.is_queued && !is_head {
            return Step::TimeOut;
        }
        if waiter.next == Action::CheckTtl && request.kind().is_exclusive() && !request.is_over(now)
        {
            self.check_ttl(now, id);
            return Step::Wait;
        }
        Step::Attempt
    }

    /// Records that a request starts an attempt.
    ///
    /// Returns the request's handoff streak, which tracks how the lock has been passing from holder
    /// to holder within this process. If the attempt succeeds, the new lock continues that streak.
    pub(super) fn attempt_started(&mut self, id: RequestId) -> HandoffStreak {
        if self.requests.get(id).is_none_or(|request| request.spec().deadline.is_none()) {
            return HandoffStreak::NONE;
        }
        let waiter = self.waiters.by_request.at(id.slot());
        waiter.holder_departed = false;
        self.stats.told += u64::from(waiter.free_at.is_some());
        std::mem::replace(&mut waiter.streak, HandoffStreak::NONE)
    }

    /// Records why the nodes refused an attempt. Must be called before the attempt's `lease` is
    /// released.
    pub(super) fn attempt_failed(&mut self, _now: Time, id: RequestId, _lease: LeaseId) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let waiter = self.waiters.by_request.at(id.slot());
        if !request.slots().has_more() {
            waiter.misses = if waiter.free_at.take().is_some() { waiter.misses + 1 } else { 0 };
        }
    }

    /// Plans the next attempt after the failed `attempt`. `contended` lists the nodes on which
    /// another client may hold the key.
    ///
    /// If the request is first in its local wait queue, asks those nodes for the key's TTL. On a
    /// node that supports tracking, this also subscribes to the key's next change. A disconnected
    /// node is reconsidered when it reconnects.
    pub(super) fn plan_retry(
        &mut self,
        now: Time,
        id: RequestId,
        contended: NodeSet,
        attempt: &Attempt,
    ) {
        let delay = self.backoff(id);
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let (kind, Waiters { queues, by_request, .. }) = (request.kind(), &mut *self.waiters);
        let waiter = by_request.at(id.slot());
        waiter.poll_at = now.after(delay);
        if !waiter.is_queued && (queues.get(request.key()).is_none() || !kind.is_exclusive()) {
            let is_head = queues.join(kind, request.key(), id);
            waiter.is_queued = is_head.is_some();
            if is_head == Some(false) {
                return self.timers.set(id.slot(), request.spec().deadline.unwrap_or(now));
            }
        }
        let is_first_pass = request.attempts() <= request.slots().pass_len();
        if waiter.is_queued {
            let contended =
                if kind == LockKind::AnySlot { self.nodes().collect() } else { contended };
            let taken = self.record_votes(now, id, contended, attempt);
            self.query_ttl(now, id, taken);
            self.set_contention_marker(now, id, taken);
            self.probe_for_readers(now, id, taken);
        }
        // Nodes that were free during this attempt are no reason to retry at once. A co-holder's
        // departure is, and on the first pass one may have left before the subscription began.
        let waiter = self.waiters.by_request.at(id.slot());
        let has_room =
            waiter.is_blocked_by_group(kind) && (waiter.holder_departed || is_first_pass);
        let free_at = waiter.availability.free_at(self.quorum).filter(|at| *at > now);
        self.plan(now, id, if has_room { Some(now) } else { free_at });
    }

    /// Removes a finished request from its wait queue, and schedules an attempt for the request
    /// that becomes the head of that queue.
    ///
    /// `granted` identifies the lock that the finished request acquired, if any.
    pub(super) fn request_ended(&mut self, now: Time, id: RequestId, granted: Option<LeaseId>) {
        let is_exclusive = self.requests.get(id).is_some_and(|it| it.kind().is_exclusive());
        let delay = match granted.and_then(|lease| self.leases.get(lease)).filter(|_| is_exclusive)
        {
            // `lock_ended` wakes the next request, which would be refused until then.
            Some(lease) if lease.is_supervised() => Duration::MAX,
            Some(_) => self.backoff(id),
            None => Duration::ZERO,
        };
        let Some(request) = self.requests.get(id).filter(|_| !self.waiters.is_empty()) else {
            return;
        };
        let Waiters { queues, by_request, .. } = &mut *self.waiters;
        let was_queued = std::mem::take(&mut by_request.at(id.slot()).is_queued);
        if let Some(head) = was_queued.then(|| queues.leave(request.key(), id)).flatten() {
            // The timer avoids recursion if the new head fails at once. It fires early enough for
            // one attempt, so that a timeout error can report the contention.
            let latest = self.requests.get(head).and_then(|head| head.latest_retry(now));
            let at = now.after(delay);
            self.attempt_at(head, latest.map_or(at, |latest| latest.min(at)));
        }
    }

    /// Makes a request that is between attempts try again now, because its information about the
    /// key is out of date.
    pub(super) fn retry_now(&mut self, now: Time, id: RequestId) {
        if self.requests.get(id).is_some_and(Request::is_idle) {
            self.attempt_at(id, now);
        }
    }
}

impl Waiting<'_> {
    fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        NodeId::all(u8::try_from(self.sessions.len()).unwrap_or(u8::MAX))
    }

    fn waiter(&mut self, id: RequestId) -> &mut Waiter {
        self.waiters.by_request.at(id.slot())
    }

    /// Returns a random delay from the request's retry policy, for use if the request must poll
    /// instead of waiting for a notification.
    fn backoff(&mut self, id: RequestId) -> Duration {
        self.requests.get(id).map_or(Duration::ZERO, |request| {
            let retry = &request.spec().retry;
            self.random.delay(retry.min, retry.max_delay(request.attempts()))
        })
    }

    /// Schedules the request's next attempt for `at`, or for its deadline if that is earlier. Key
    /// change notifications do not move this attempt.
    fn attempt_at(&mut self, id: RequestId, at: Time) {
        if let Some(request) = self.requests.get(id) {
            self.timers.set(id.slot(), request.spec().deadline.map_or(at, |last| last.min(at)));
            let waiter = self.waiter(id);
            (waiter.next, waiter.is_listening, waiter.free_at) = (Action::Attempt, false, None);
        }
    }

    /// Records whether each node could grant the lock to this request, judging by its vote on the
    /// failed `attempt`. Returns the nodes on which another client may hold the key.
    fn record_votes(
        &mut self,
        now: Time,
        id: RequestId,
        contended: NodeSet,
        attempt: &Attempt,
    ) -> NodeSet {
        let (nodes, mut taken) = (self.nodes(), NodeSet::default());
        let availability = &mut self.waiters.by_request.at(id.slot()).availability;
        availability.begin(attempt.votes.len());
        for (node, vote) in nodes.zip(&attempt.votes) {
            let is_ready = self.sessions[node.index()].is_ready();
            match vote {
                Vote::NotSent(NodeError::Restarted { stays_away }) => {
                    availability.quarantined(node, now.after(*stays_away));
                }
                Vote::NotSent(_) | Vote::Unknown(_) if !is_ready => availability.disconnected(node),
                Vote::NotSent(_) | Vote::Failed(_) | Vote::Unknown(NodeError::Timeout) => {
                    availability.failed(node);
                }
                _ if contended.contains(node) => {
                    availability.taken(node);
                    taken.insert(node);
                }
                _ => {}
            }
        }
        taken
    }

    /// Returns the time at which a node that has not answered a query for `request` counts as dead.
    fn overdue(&self, now: Time, request: &Request) -> Time {
        now.after(self.settings.connect_timeout.max(request.spec().node_timeout))
    }

    /// Sends `PTTL` to `nodes`, and sets the time of the next TTL check. On a node that supports
    /// tracking, the query also subscribes to the key's next change.
    fn query_ttl(&mut self, now: Time, id: RequestId, nodes: NodeSet) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let (overdue, recheck) = (self.overdue(now, request), self.settings.recheck);
        let waiter = self.waiters.by_request.at(id.slot());
        waiter.recheck = (waiter.recheck * 2).clamp(recheck, recheck * RECHECK_GROWTH);
        waiter.recheck_at = now.after(self.random.delay(waiter.recheck * 7 / 8, waiter.recheck));
        let query = TtlQuery { request: id, attempt: request.attempts() };
        for node in nodes {
            for key in waiter.contended_keys(request, node) {
                self.sessions[node.index()].query_ttl(key, query, overdue);
            }
        }
    }

    /// Rereads the TTL of the key that a request waits for. This is done after the holder appears
    /// to have extended the lock, or after a long time without a notification.
    fn check_ttl(&mut self, now: Time, id: RequestId) {
        let node_timeout = self.requests.get(id).map(|request| request.spec().node_timeout);
        // The nodes get their whole timeout to reply before the waiter falls back to an attempt.
        let delay = self.backoff(id).max(node_timeout.unwrap_or_default());
        self.stats.looks += 1;
        let waiter = self.waiter(id);
        // The lock has a steady holder, so the next release starts a new race.
        (waiter.misses, waiter.poll_at) = (0, now.after(delay));
        let nodes = waiter.availability.nodes_to_query();
        self.query_ttl(now, id, nodes);
        self.replan(now, id);
    }

    /// Returns `true` if news about the request's key, such as a notification or a `PTTL` reply,
    /// may reschedule its next attempt. This is possible only between attempts.
    fn is_listening(&mut self, id: RequestId) -> bool {
        self.requests.get(id).is_some_and(Request::is_idle) && self.waiter(id).is_listening
    }

    /// Reschedules a waiting request's next attempt or TTL check, after new information about its
    /// key or about a node has arrived.
    fn replan(&mut self, now: Time, id: RequestId) {
        if self.is_listening(id) {
            let waiter = self.waiters.by_request.at(id.slot());
            let free_at = waiter.availability.free_at(self.quorum);
            // Repeated news must not postpone an attempt that is about to start.
            if free_at.is_none_or(|at| at > now) || waiter.free_at != free_at {
                self.plan(now, id, free_at);
            }
        }
    }

    /// Chooses whether a waiting request next makes an attempt or rereads the key's TTL, and sets
    /// its timer. `free_at` is the time at which the key may be free on a quorum, if known.
    fn plan(&mut self, now: Time, id: RequestId, free_at: Option<Time>) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        let (deadline, waiter) = (request.spec().deadline, self.waiters.by_request.at(id.slot()));
        let is_notified =
            waiter.availability.is_notified(self.quorum) && !waiter.must_poll(request.kind());
        let (idle_until, action) = match is_notified {
            true => (waiter.recheck_at.max(now), Action::CheckTtl),
            false => (waiter.poll_at.max(now), Action::Attempt),
        };
        let jitter = match free_at {
            Some(at) if at > now => waiter.max_jitter(request).max(EXPIRY_JITTER),
            _ => waiter.max_jitter(request),
        };
        let jitter = self.random.delay(Duration::ZERO, jitter);
        let attempt_at = |free_at: Time| free_at.max(now).after(jitter);
        let free_at = free_at.filter(|at| *at <= now || attempt_at(*at) <= idle_until);
        let (at, action) =
            free_at.map_or((idle_until, action), |at| (attempt_at(at), Action::Attempt));
        let latest = request.latest_retry(now).or(deadline).filter(|last| *last < at);
        let (at, action) = latest.map_or((at, action), |latest| (latest, Action::Attempt));
        self.attempt_at(id, at);
        let waiter = self.waiter(id);
        (waiter.next, waiter.is_listening, waiter.free_at) = (action, true, free_at);
    }
}

/// The minimum jitter range for an attempt that is timed for a key's expiry. The attempt is delayed
/// by a random time within that range. All waiters know the expiry to the millisecond, and would
/// otherwise collide.
const EXPIRY_JITTER: Duration = Duration::from_millis(5);

/// The longest interval between a waiter's TTL checks, as a multiple of the initial interval. The
/// interval doubles up to this limit while the lock stays taken.
const RECHECK_GROWTH: u32 = 6;
