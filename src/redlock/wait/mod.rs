//! Decides what a request does while it waits for a lock.
//!
//! The engine reports events to [`Waiting`], which sets the request's timer and sends queries, but
//! never starts an attempt or changes a lease. Nothing here affects safety: a wrong decision only
//! delays a waiter or wastes an attempt.
//!
//! Waiters for one key form a local queue, and only its head talks to the nodes. After a refusal it
//! *checks*: it joins the wait queue on each node (`lua/queue.lua`), with a ticket that ranks it the
//! same everywhere. When its turn comes, it gets the lock in one of two ways:
//!
//! - **Offer.** A waiter for a plain exclusive lock includes a token, which the nodes grant to it
//!   as part of the previous holder's release.
//! - **Claim.** Any other waiter is called, while the nodes briefly reserve the lock. It then sends
//!   a claim and an ordinary acquire.
//!
//! A waiter that cannot use the queue checks with `PTTL` instead, and races for the lock when a
//! quorum may be free. Either kind of check can subscribe to changes of the key. A waiter that too
//! few nodes would notify polls.

mod checks;
mod contention;
mod local;
mod news;
mod outlook;
mod plan;
mod waiter;

use std::time::Duration;

pub(super) use self::checks::fresh_for;
use self::{
    contention::{Contention, RETAKING_MAX},
    local::LocalQueues,
    waiter::Waiter,
};
use super::{
    connection::session::Session,
    lease::Lease,
    quarantines::Quarantines,
    request::{Obstacle, Request},
    settings::Settings,
};
use crate::{
    error::{Attempt, NodeError, Vote},
    redlock::{
        quorum::Quorum,
        rules::Supervision,
        util::{
            BySlot, LeaseId, LeaseTag, NodeId, RequestId, RequestTag, Slab, Timers, TokenSource,
        },
        wire::queue::Ticket,
    },
    types::{Stats, Time},
};

/// The requests of one engine that wait for a lock.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    queues: LocalQueues,
    contention: Contention,
    /// The state of each request that has a deadline, indexed by its slab slot. Other requests
    /// never wait.
    by_request: BySlot<Waiter>,
    /// The locker's ID in tickets, and the serial number of the latest ticket.
    locker: u64,
    serial: u32,
}

impl Waiters {
    pub(super) fn new(random: &mut TokenSource) -> Self {
        Self { locker: random.id() % Ticket::LOCKERS, ..Self::default() }
    }

    /// Returns `true` if no request is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the first request in the local queue for `key`.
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

    /// Records that other clients wait for the key with the hash `key_hash`.
    pub(super) fn contended(&mut self, key_hash: u64) {
        self.contention.of_hash(key_hash).contended();
    }

    /// Returns `true` if request `id` has joined a wait queue on the nodes. Does so only once.
    pub(super) fn take_first_join(&mut self, id: RequestId) -> bool {
        let membership = &mut self.by_request.at(id.slot()).membership;
        membership.joined_at.is_some() && !std::mem::replace(&mut membership.is_reported, true)
    }

    /// Returns how long a quorum of nodes took to answer the latest check of request `id`.
    pub(super) fn round_trip(&mut self, id: RequestId) -> Duration {
        self.by_request.at(id.slot()).pace.round_trip
    }
}

/// The scheduler for requests that wait for a lock. It is a temporary value that borrows `Waiters`
/// and the other engine fields that scheduling needs.
pub(super) struct Waiting<'a> {
    pub(super) waiters: &'a mut Waiters,
    pub(super) requests: &'a mut Slab<Request, RequestTag>,
    pub(super) leases: &'a Slab<Lease, LeaseTag>,
    pub(super) sessions: &'a mut [Session],
    pub(super) quarantines: &'a Quarantines,
    /// The timer of each request, indexed by the request's slab slot.
    pub(super) timers: &'a mut Timers,
    pub(super) random: &'a mut TokenSource,
    pub(super) stats: &'a mut Stats,
    pub(super) settings: &'a Settings,
    pub(super) quorum: Quorum,
}

/// The action that the engine must take next for a lock request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Step {
    /// Do nothing until the request's timer fires.
    #[default]
    Wait,
    /// Start an attempt to acquire the lock.
    Attempt,
    /// Ask the nodes about the lock, and join or refresh the request's entries in their queues.
    Check,
    /// Check, and offer a token even if the request had stopped doing so.
    Offer,
    /// Give up a minority of granted nodes, and check without offering a token.
    Yield,
    /// Fail the request, because its deadline passed while other requests were ahead of it in the
    /// local queue.
    TimeOut,
}

/// What the engine must do for the waiters after this locker has stopped holding a lock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Succession {
    /// `true` if the engine must serve the queues on the nodes.
    pub(super) serves_queue: bool,
    /// The next local request for the lock, and its next step. If it has an attempt in progress,
    /// the engine must abandon that first, because it was sent before the release.
    pub(super) successor: Option<(RequestId, Step)>,
}

// The life of a request.
impl Waiting<'_> {
    /// Decides how a new request starts, and adds it to the local queue for its key if necessary.
    pub(super) fn request_started(&mut self, now: Time, id: RequestId) -> Step {
        let request = self.requests.get(id);
        let Some((request, deadline)) = request.and_then(|it| Some((it, it.spec().deadline?)))
        else {
            return Step::Attempt;
        };
        let Waiters { queues, by_request, contention, .. } = &mut *self.waiters;
        let record = *contention.of(request.kind().first(request.key()));
        // A `LocalLocker` has one caller, so its request queues only if it has to wait. A request
        // that can share the lock queues only if others already wait.
        let joins = record.is_contended() && request.kind().is_plain()
            || matches!(request.spec().supervision, Supervision::Engine { .. })
                && (request.kind().is_exclusive() || queues.get(request.key()).is_some());
        let is_head = joins.then(|| queues.join(request.kind(), request.key(), id)).flatten();
        by_request.at(id.slot()).begin(is_head.is_some(), record.retaken_since(now));
        if is_head == Some(false) {
            self.timers.set(id.slot(), deadline);
            return Step::Wait;
        }
        let delay = request.spec().initial_delay;
        if !delay.is_zero() {
            self.schedule(id, now.after(delay), Step::Attempt);
            return Step::Wait;
        }
        // On a contended lock, a plain acquire would only be refused or split the votes.
        let is_contended = record.is_contended() && !self.is_held_here(id);
        match is_contended && self.rejoin(now, id) == Some(Step::Offer) {
            true => Step::Offer,
            false => Step::Attempt,
        }
    }

    /// Returns the step to take for a request whose timer has fired.
    ///
    /// The engine does not call this for a request that it has postponed because of congestion.
    pub(super) fn timer_fired(&mut self, now: Time, id: RequestId) -> Step {
        let Some(request) = self.requests.get(id) else {
            return Step::Wait;
        };
        let is_head = self.waiters.head(request.key()) == Some(id);
        match self.waiters.by_request.at(id.slot()) {
            waiter if waiter.is_queued && !is_head => Step::TimeOut,
            // The last attempt is made in time, however long the nodes take to answer a check.
            _ if request.latest_retry(now).is_none() => Step::Attempt,
            waiter => waiter.next,
        }
    }

    /// Records that a request starts an attempt. Returns the index of the key to try, if the
    /// request needs any one of several and knows which is best.
    pub(super) fn attempt_started(&mut self, id: RequestId) -> Option<usize> {
        let request = self.requests.get(id).filter(|request| request.spec().deadline.is_some())?;
        let best_key = request.needs_any_key().then(|| self.best_key(id)).flatten();
        let waiter = self.waiters.by_request.at(id.slot());
        (waiter.is_listening, waiter.offer.granted_at) = (false, None);
        self.stats.told += u64::from(waiter.pace.is_prompted);
        best_key
    }

    /// Records that a quorum has granted the offer of request `id`, which now counts as an attempt.
    pub(super) fn offer_accepted(&mut self, id: RequestId) {
        let waiter = self.waiter(id);
        (waiter.is_listening, waiter.pace.is_prompted, waiter.offer.granted_at) =
            (false, true, None);
    }

    /// Returns since when this locker has had the lock that request `id` retakes, if it does.
    pub(super) fn retaken_since(&mut self, id: RequestId) -> Option<Time> {
        self.requests.get(id).filter(|request| request.spec().deadline.is_some())?;
        self.waiter(id).retaken_since
    }

    /// Records the failed `attempt` of a request that goes on waiting, and returns its next step.
    pub(super) fn attempt_failed(&mut self, now: Time, id: RequestId, attempt: &Attempt) -> Step {
        let (Some(request), nodes) = (self.requests.get(id), self.nodes()) else {
            return Step::Wait;
        };
        let (kind, Waiters { queues, by_request, .. }) = (request.kind(), &mut *self.waiters);
        let waiter = by_request.at(id.slot());
        // Overloaded nodes would never recover if each waiter that timed out began to poll. A waiter
        // whose attempts keep timing out leaves the queue, because it would waste its turns.
        let is_timeout = |vote: &Vote| matches!(vote, Vote::Unknown(NodeError::Timeout));
        let has_timeout = attempt.votes.iter().any(is_timeout);
        let had_timeout = std::mem::replace(&mut waiter.had_timeout, has_timeout);
        let is_excused = self.settings.wait_queue && !had_timeout;
        let is_failing = |(node, vote): &(NodeId, &Vote)| match vote {
            Vote::NotSent(NodeError::Restarted { .. }) => false,
            Vote::NotSent(_) | Vote::Unknown(_) if !self.sessions[node.index()].is_ready() => false,
            Vote::NotSent(_) | Vote::Failed(_) => true,
            vote => is_timeout(vote) && !is_excused,
        };
        waiter.failing =
            nodes.zip(attempt.votes.iter()).filter(is_failing).map(|(node, _)| node).collect();
        waiter.retaken_since = None;
        let pace = &mut waiter.pace;
        pace.misses = match now.since(pace.missed_at) < MISSES_FORGOTTEN {
            true => pace.misses + u32::from(pace.is_prompted),
            // An isolated refusal by all nodes may follow an extension instead of a lost race.
            false => u32::from(pace.is_prompted && attempt.granted() > 0),
        };
        (pace.missed_at, pace.round_trip) = (now, attempt.elapsed);
        if !waiter.is_queued && (queues.get(request.key()).is_none() || !kind.is_exclusive()) {
            let is_head = queues.join(kind, request.key(), id);
            waiter.is_queued = is_head.is_some();
            if is_head == Some(false) {
                self.timers.set(id.slot(), request.spec().deadline.unwrap_or(now));
                return Step::Wait;
            }
        }
        let latest = request.latest_retry(now).filter(|_| waiter.is_queued);
        match latest.filter(|_| self.is_held_here(id)) {
            // `lock_ended` wakes the request, which may get the lock without any command.
            Some(latest) => {
                self.schedule(id, latest, Step::Attempt);
                Step::Wait
            }
            None => Step::Check,
        }
    }

    /// Removes a finished request from all queues, and schedules the request that becomes the head
    /// of its local queue. `granted` identifies the lock that the request acquired, if any.
    pub(super) fn request_ended(&mut self, now: Time, id: RequestId, granted: Option<LeaseId>) {
        let lease = granted.and_then(|lease| self.leases.get(lease));
        if let Some(lease) = lease.filter(|it| it.is_supervised() && it.kind().is_exclusive()) {
            self.waiters.contention.of(lease.kind().first(lease.key())).holder = granted;
        }
        let has_deadline = |request: &&Request| request.spec().deadline.is_some();
        if self.waiters.is_empty() || self.requests.get(id).filter(has_deadline).is_none() {
            return;
        }
        let membership = &mut self.waiters.by_request.at(id.slot()).membership;
        if let Some(joined_at) = membership.joined_at.filter(|_| lease.is_some()) {
            self.stats.queue_waits.add(now.since(joined_at));
        }
        // A grant has removed the entry. The other nodes should still grant the token.
        if lease.and_then(Lease::ticket).is_none_or(|ticket| Some(ticket) != membership.ticket) {
            self.leave(now, id);
        }
        let (Some(request), Waiters { queues, by_request, .. }) =
            (self.requests.get(id), &mut *self.waiters)
        else {
            return;
        };
        let was_queued = std::mem::take(&mut by_request.at(id.slot()).is_queued);
        let Some(head) = was_queued.then(|| queues.leave(request.key(), id)).flatten() else {
            return;
        };
        // The new head may have too little time left to learn anything from the nodes.
        let since = self.requests.get(head).map_or(now, Request::requested_at);
        let news = lease
            .map_or_else(|| request.obstacle().pass_on(now, since), |_| Obstacle::Reported(now));
        let excludes = lease.filter(|_| request.kind().is_exclusive());
        self.record_obstacle(head, news);
        let delay = match excludes {
            // `lock_ended` wakes the next request, which would be refused until then.
            Some(lease) if lease.is_supervised() => Duration::MAX,
            Some(_) => self.backoff(id),
            None => Duration::ZERO,
        };
        // The timer avoids recursion if the new head fails at once. It fires early enough for one
        // attempt, so that a timeout error can report the contention.
        let latest = self.requests.get(head).and_then(|head| head.latest_retry(now));
        let at = now.after(delay);
        self.schedule(head, latest.map_or(at, |latest| latest.min(at)), Step::Attempt);
    }

    /// Makes a request that is between attempts try again now, because its information about the
    /// key is out of date.
    pub(super) fn retry_now(&mut self, now: Time, id: RequestId) {
        if self.requests.get(id).is_some_and(Request::is_idle) {
            let step = self.rejoin(now, id).unwrap_or(Step::Attempt);
            self.schedule(id, now, step);
        }
    }

    /// Updates the waiters after this locker has stopped holding a lock, whether it released the
    /// lock, lost it or left it for another process to take over.
    pub(super) fn lock_ended(&mut self, now: Time, id: LeaseId) -> Succession {
        let leases = self.leases;
        let Some(lease) = leases.get(id) else {
            return Succession::default();
        };
        let is_long = |since: &Time| now.since(*since) >= RETAKING_MAX;
        let has_retaken_long = lease.retaken_since().filter(is_long).is_some();
        let held_since = match has_retaken_long {
            true => now,
            false => lease.retaken_since().unwrap_or_else(|| lease.acquired_at()),
        };
        // A waiter that polls needs a longer break than one that is notified.
        let shortest_break = match self.sessions.iter().any(Session::sends_notifications) {
            true => BREAK_MIN.max(lease.round_trip() * 4),
            false => RETAKING_MAX.max(lease.round_trip() * 4),
        };
        let mut is_contended = lease.is_queued() || has_retaken_long;
        for key in lease.keys() {
            is_contended |=
                self.waiters.contention.of(key).released(held_since, now.after(shortest_break));
        }
        let serves_queue = is_contended && self.settings.wait_queue;
        if self.waiters.is_empty() {
            return Succession { serves_queue, successor: None };
        }
        let is_free = lease.kind().is_exclusive() && lease.keep_for(now).is_zero();
        let successor = self.waiters.head(lease.key()).filter(|head| {
            is_free && self.requests.get(*head).is_some_and(|request| !request.is_deferred())
        });
        for (head, _) in lease.keys().flat_map(|key| self.heads(key)).collect::<Vec<_>>() {
            if Some(head) != successor {
                self.retry_now(now, head);
            }
        }
        let Some(successor) = successor else {
            return Succession { serves_queue, successor: None };
        };
        self.timers.clear(successor.slot());
        self.waiter(successor).retaken_since = Some(held_since);
        let latest = self.requests.get(successor).and_then(|request| request.latest_retry(now));
        match (self.rejoin(now, successor), latest) {
            // Joining serves the queue, and the successor competes there with its own ticket.
            (Some(step), _) => {
                Succession { serves_queue: false, successor: Some((successor, step)) }
            }
            // Without the queue, only a pause gives other processes a chance.
            (None, Some(latest)) if has_retaken_long => {
                let round_trip = lease.round_trip();
                let (min, max) = (PAUSE_MIN.max(round_trip * 4), PAUSE_MAX.max(round_trip * 16));
                let pause = self.random.delay(min, max);
                self.schedule(successor, now.after(pause).min(latest), Step::Attempt);
                Succession { serves_queue, successor: Some((successor, Step::Wait)) }
            }
            (None, _) => Succession {
                serves_queue: self.settings.wait_queue,
                successor: Some((successor, Step::Attempt)),
            },
        }
    }
}

impl Waiting<'_> {
    /// Returns the step by which request `id` competes in the nodes' queues without asking first.
    /// Returns `None` if it cannot use them yet.
    fn rejoin(&mut self, now: Time, id: RequestId) -> Option<Step> {
        let can_offer = self.can_offer(id) && self.requests.get(id)?.latest_retry(now).is_some();
        self.prepare_queue(now, id)?.1?;
        Some(if can_offer { Step::Offer } else { Step::Attempt })
    }

    /// Returns `true` if this locker is known to hold the exclusive lock that request `id` wants.
    pub(super) fn is_held_here(&mut self, id: RequestId) -> bool {
        self.requests.get(id).is_some_and(|request| {
            let holder = self.waiters.contention.of(request.kind().first(request.key())).holder;
            holder.and_then(|holder| self.leases.get(holder)).is_some_and(|lease| {
                lease.phase().is_held()
                    && lease.kind().is_exclusive()
                    && lease.key() == request.key()
            })
        })
    }

    fn record_obstacle(&mut self, id: RequestId, news: Obstacle) {
        if let Some(request) = self.requests.get_mut(id) {
            request.obstacle_mut().update(news);
        }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        NodeId::all(u8::try_from(self.sessions.len()).unwrap_or(u8::MAX))
    }

    fn waiter(&mut self, id: RequestId) -> &mut Waiter {
        self.waiters.by_request.at(id.slot())
    }

    /// Returns a random delay from the request's retry policy, for use if the request must poll.
    fn backoff(&mut self, id: RequestId) -> Duration {
        let checks = self.waiter(id).pace.checks;
        self.requests.get(id).map_or(Duration::ZERO, |request| {
            let retry = &request.spec().retry;
            self.random.delay(retry.min, retry.max_delay(request.attempts().max(checks)))
        })
    }
}

/// The shortest break between a release and an acquire in which a notified waiter elsewhere can get
/// the lock, on a fast network.
const BREAK_MIN: Duration = Duration::from_millis(1);

/// The time after which a failed attempt no longer delays the next one.
const MISSES_FORGOTTEN: Duration = Duration::from_secs(1);

/// The bounds of the random pause, on a fast network, in which other processes can take a lock that
/// has no wait queue.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(5);
