//! Updates waiters from the nodes' replies and notifications, and from connection changes.

use std::time::Duration;

use smallvec::SmallVec;

use super::{
    Waiting,
    checks::{RECHECK_GROWTH, WATCH_DELAY, fresh_for},
    outlook::{Status, View, is_far, needs_tracking, will_be_called},
    waiter::CheckKind,
};
use crate::{
    error::Vote,
    redlock::{
        connection::session::{Command, WaitQuery},
        kind::Verb,
        request::Obstacle,
        util::{NodeId, RequestId},
        wire::{
            notification::RemainingTtl,
            queue::{Answer, Notice, Place, State, Ticket},
        },
    },
    types::Time,
};

/// The first request of each local queue that waits for some key, with the index of that key among
/// the request's keys.
type Heads = SmallVec<[(RequestId, usize); 1]>;

// Replies to checks.
impl Waiting<'_> {
    /// Returns `true` if `query` belongs to the latest check of a request that is still waiting.
    pub(crate) fn is_current(&mut self, query: WaitQuery) -> bool {
        self.requests.get(query.request).is_some()
            && self.waiter(query.request).check.number == query.check
    }

    /// Handles the reply of `node` to a `PTTL` query.
    pub(crate) fn ttl_received(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        remaining: RemainingTtl,
    ) {
        let status = match remaining {
            RemainingTtl::ExpiresIn(ttl) => {
                Status::Taken { place: Place::held(Some(ttl)), at: now }
            }
            RemainingTtl::NoExpiry => Status::Taken { place: Place::held(None), at: now },
            RemainingTtl::Gone => Status::Open,
            RemainingTtl::Unknown => Status::Unknown,
        };
        self.replied(now, node, query, status);
    }

    /// Handles the reply of `node` to a call of the queue script.
    pub(crate) fn answer_received(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        answer: Answer,
    ) {
        if !self.is_current(query) {
            return;
        }
        let waiter = self.waiter(query.request);
        let status = match answer {
            Answer::Notice { notice: Notice::Place(place), .. } if place.state != State::Turn => {
                Status::Taken { place, at: now }
            }
            Answer::Notice { notice: Notice::Place(_), .. } => {
                waiter.offer.has_failed |= waiter.check.kind == CheckKind::Offer;
                Status::Open
            }
            Answer::Notice { notice: Notice::Grant { .. }, .. } => Status::Open,
            Answer::Notice { .. } => Status::Unknown,
            Answer::NoScript => {
                waiter.check_by(now);
                Status::Unknown
            }
            Answer::Failed => {
                waiter.membership.reject(now, node);
                self.review(now, query.request);
                Status::Unknown
            }
        };
        self.replied(now, node, query, status);
    }

    fn replied(&mut self, now: Time, node: NodeId, query: WaitQuery, status: Status) {
        if !self.is_current(query) {
            return;
        }
        let (id, can_track) = (query.request, self.sessions[node.index()].sends_notifications());
        let (needed, waiter) = (self.quorum.needed(), self.waiters.by_request.at(id.slot()));
        if status == Status::Open && waiter.check.unchanged.contains(node) {
            self.sessions[node.index()].record_missed_notification();
        }
        let is_reliable = can_track && waiter.pace.idle_checks < IDLE_CHECKS_MAX;
        let is_ignored = waiter.check.kind == CheckKind::Ttl && waiter.failing.contains(node);
        if let Some(view) =
            waiter.views.get_mut(query.key_index.into(), node).filter(|_| !is_ignored)
        {
            *view = View { status, is_tracked: query.is_tracked && is_reliable };
        }
        waiter.check.replies += u8::from(query.is_last);
        let has_quorum = query.is_last && waiter.check.replies == needed;
        if has_quorum {
            waiter.pace.round_trip = now.since(waiter.check.at);
        }
        if waiter.check.kind == CheckKind::Clock {
            let is_complete = waiter.views.iter().all(|view| view.status != Status::Asked);
            match is_complete {
                true if waiter.check.replies >= needed => waiter.check_by(now),
                _ if has_quorum => waiter.check_by(now.after(waiter.patience())),
                _ => {}
            }
        }
        if let Status::Taken { place, .. } = status {
            self.placed(now, id, (query.key_index.into(), node), place);
        }
        if has_quorum {
            if self.waiter(id).views.iter().any(|view| view.place().is_some()) {
                self.record_obstacle(id, Obstacle::Holder(None));
            }
            self.adjust_pace(now, id);
        }
        self.plan(now, id);
    }

    /// Schedules the checks that follow from the waiter's `place` for a key on a node.
    fn placed(&mut self, now: Time, id: RequestId, (key, node): (usize, NodeId), place: Place) {
        let Some(request) = self.requests.get(id) else {
            return;
        };
        if let Some(key) = request.kind().split(request.key()).nth(key) {
            self.waiters.contention.of(key).contended();
        }
        let waiter = self.waiters.by_request.at(id.slot());
        let can_track = self.sessions[node.index()].sends_notifications()
            && waiter.pace.idle_checks < IDLE_CHECKS_MAX;
        let first_since =
            (place.position == 0).then(|| *waiter.membership.first_since.get_or_insert(now));
        let is_tracked = waiter.views.get_mut(key, node).is_some_and(|view| view.is_tracked);
        if can_track && needs_tracking(place) {
            let delayed = first_since.filter(|_| will_be_called(place));
            let from = delayed.map_or(now, |since| since.after(WATCH_DELAY));
            let track_from = &mut waiter.membership.track_from;
            *track_from = Some(track_from.map_or(from, |other| other.min(from)));
            if !is_tracked {
                waiter.check_by(from);
            }
        }
    }

    /// Adapts a waiter's timers after a quorum of nodes has replied to its check.
    fn adjust_pace(&mut self, now: Time, id: RequestId) {
        let (delay, longest) = (self.backoff(id), self.settings.recheck * RECHECK_GROWTH);
        let longest = self.random.delay(longest * 7 / 8, longest);
        let (quorum, waiter) = (self.quorum, self.waiter(id));
        let Some(place) = waiter.views.best_place(quorum) else {
            return;
        };
        let pace = &mut waiter.pace;
        if is_far(place) {
            pace.recheck_at = now.after(longest);
        }
        // A server whose tracking table is full sends spurious notifications without end.
        let expiry = place.ttl.map(|ttl| now.after(ttl));
        let is_same = pace.expiry.zip(expiry).map_or(pace.expiry == expiry, |(old, new)| {
            old.since(new).max(new.since(old)) <= EXPIRY_PRECISION + pace.round_trip
        });
        match is_same && place.state == State::Held {
            true => pace.idle_checks += 1,
            false => (pace.expiry, pace.idle_checks) = (expiry, 0),
        }
        if waiter.check.kind == CheckKind::Ttl {
            return;
        }
        // The lock is idle while the queue waits for a polling waiter, so it polls faster while the
        // queue moves.
        let previous = pace.position.replace(place.position).unwrap_or(0);
        let (position, moved) =
            (u32::from(place.position), previous.saturating_sub(place.position));
        let last = if pace.poll.is_zero() { delay } else { pace.poll };
        let shortest = pace.round_trip.max(POLL_MIN) * (position + 1);
        let is_moving = previous != place.position || place.state == State::Reserved;
        pace.poll = match moved {
            _ if is_moving && position < NEAR_FRONT => shortest,
            0 => last * 2,
            // At the observed speed, this is half of the remaining wait.
            moved => shortest.max(last * position / u32::from(moved) / 2),
        }
        .min(delay);
        pace.poll_at = now.after(pace.poll);
    }
}

// Notifications.
impl Waiting<'_> {
    /// Handles a `place` that `node` has published for the waiter with `ticket`. Returns `false` if
    /// no such waiter exists.
    pub(crate) fn place_received(
        &mut self,
        now: Time,
        node: NodeId,
        (key, ticket): (&[u8], Ticket),
        place: Place,
    ) -> bool {
        let heads = self.heads(key);
        let mut heads = heads.into_iter();
        let found = heads.find(|(id, _)| self.waiter(*id).membership.ticket == Some(ticket));
        let Some((id, index, request)) =
            found.and_then(|(id, index)| Some((id, index, self.requests.get(id)?)))
        else {
            return false;
        };
        let (fresh_for, can_offer) = (fresh_for(request.spec(), self.settings), self.can_offer(id));
        let waiter = self.waiters.by_request.at(id.slot());
        let is_listening = waiter.is_listening;
        // The reply that is on its way is newer than the notice.
        let is_news = |view: &&mut View| is_listening && view.status != Status::Asked;
        let Some(view) = waiter.views.get_mut(index, node).filter(is_news) else {
            return true;
        };
        if place.state == State::Turn {
            view.status = Status::Open;
            // An offer needs no quorum of calls, because each node answers it separately.
            waiter.offer.is_withheld = false;
            waiter.check_by(if can_offer { now } else { now.after(waiter.patience()) });
        } else {
            let had_offer = view.place().is_none_or(|place| place.has_offer);
            let place = Place { is_subscribed: true, has_offer: had_offer, ..place };
            view.status = Status::Taken { place, at: now };
            // A node that has dropped the entry reports a reservation without any time left.
            let is_dropped = place.state == State::Reserved && place.ttl == Some(Duration::ZERO);
            let is_stale = !had_offer || now.since(waiter.check.at) > fresh_for / 2;
            let is_next = place.position == 0 && waiter.check.kind == CheckKind::Offer;
            if is_dropped || is_next && is_stale {
                waiter.check_by(now);
            }
            self.placed(now, id, (index, node), place);
        }
        self.plan(now, id);
        true
    }

    /// Records that `node` has granted the offer of request `id`, which still lacks a quorum.
    pub(crate) fn offer_granted(&mut self, now: Time, id: RequestId, node: NodeId) {
        let waiter = self.waiter(id);
        waiter.views.set_all(node, Status::Open);
        waiter.offer.granted_at.get_or_insert(now);
        self.plan(now, id);
    }

    /// Records that a grant of the offer of request `id` did not count.
    pub(crate) fn offer_failed(&mut self, id: RequestId) {
        self.waiter(id).offer.has_failed = true;
    }

    /// Handles a notification that `key` has changed on `node`, or that all keys have if it is
    /// `None`.
    pub(crate) fn invalidated(&mut self, now: Time, node: NodeId, key: Option<&[u8]>) {
        let heads = match key {
            Some(key) => self.heads(key),
            None => self.all_heads(),
        };
        for (id, index) in heads {
            let waiter = self.waiter(id);
            waiter.check.unchanged.remove(node);
            let Some(view) = waiter.views.get_mut(index, node) else {
                continue;
            };
            let was_tracked = std::mem::take(&mut view.is_tracked);
            match view.place() {
                Some(place) if key.is_none() || was_tracked && needs_tracking(place) => {
                    view.status = Status::Changed { place, at: now };
                }
                _ => continue,
            }
            self.plan(now, id);
        }
    }

    /// Handles a refusal by `node` to track keys. It may also have dropped the tracked ones.
    pub(crate) fn tracking_refused(&mut self, now: Time, node: NodeId) {
        for (id, _) in self.all_heads() {
            self.waiter(id).views.on(node).for_each(|view| view.is_tracked = false);
            self.plan(now, id);
        }
    }

    /// Informs the waiters of the reply of `node` to one of this locker's own lock commands.
    pub(crate) fn vote_received(&mut self, now: Time, node: NodeId, command: Command, vote: &Vote) {
        let leases = self.leases;
        for key in leases.get(command.lease).iter().flat_map(|lease| lease.keys()) {
            match (command.verb, vote) {
                // A server does not notify the connection that made a change.
                (Verb::Release, Vote::Granted) => self.invalidated(now, node, Some(key)),
                // The error may have arrived after its attempt had ended.
                (Verb::Acquire | Verb::AcquireFenced, Vote::Failed(_)) => {
                    for (id, _) in self.heads(key) {
                        self.node_failed(now, id, node);
                    }
                }
                _ => return,
            }
        }
    }

    /// Makes request `id` stop relying on `node`, which replies with errors.
    fn node_failed(&mut self, now: Time, id: RequestId, node: NodeId) {
        let poll_at = now.after(self.backoff(id));
        let waiter = self.waiter(id);
        waiter.failing.insert(node);
        waiter.views.set_all(node, Status::Unknown);
        waiter.pace.poll_at = waiter.pace.poll_at.max(poll_at);
        self.review(now, id);
    }

    /// Replans request `id` after it has lost a node, and with it perhaps the use of the queues.
    fn review(&mut self, now: Time, id: RequestId) {
        let uses_queue = self.waiter(id).check.kind != CheckKind::Ttl;
        if uses_queue && matches!(self.prepare_queue(now, id), Some((None, _))) {
            self.waiter(id).check_by(now);
        }
        self.plan(now, id);
    }

    /// Makes the waiters check `node`, which has connected. It may have lost their entries.
    pub(crate) fn node_connected(&mut self, now: Time, node: NodeId) {
        for (id, _) in self.all_heads() {
            let waiter = self.waiter(id);
            // A node that has replied with errors may reconnect endlessly.
            if !waiter.failing.contains(node) {
                waiter.check_by(now);
            }
            self.plan(now, id);
        }
    }

    /// Updates the waiters after the connection to `node` is lost.
    ///
    /// If `may_return` is set, they wait for [`node_connected`](Self::node_connected). Otherwise
    /// they treat the node as one that replies with errors.
    pub(crate) fn node_disconnected(&mut self, now: Time, node: NodeId, may_return: bool) {
        for (id, _) in self.all_heads() {
            if may_return {
                self.waiter(id).views.set_all(node, Status::Disconnected);
                self.review(now, id);
            } else {
                self.node_failed(now, id, node);
            }
        }
    }

    /// Returns the first request of each local queue that waits for `key`.
    pub(super) fn heads(&self, key: &[u8]) -> Heads {
        let position = |head: RequestId| {
            let request = self.requests.get(head)?;
            Some((head, request.kind().split(request.key()).position(|it| it == key)?))
        };
        let heads = self.waiters.head(key).into_iter().chain(self.waiters.queues.multi_key_heads());
        heads.filter_map(position).collect()
    }

    /// Returns the first request of every local queue, once for each of its keys.
    fn all_heads(&self) -> Heads {
        let keys = |head: RequestId| {
            let request = self.requests.get(head);
            let count = request.map_or(0, |request| request.kind().split(request.key()).count());
            (0..count).map(move |index| (head, index))
        };
        self.waiters.queues.heads().flat_map(keys).collect()
    }
}

/// The number of checks that may find the same holder with the same expiry before the waiter treats
/// notifications as spurious and polls instead.
const IDLE_CHECKS_MAX: u32 = 16;

/// The tolerance for comparing expiry times, which servers report in whole milliseconds.
const EXPIRY_PRECISION: Duration = Duration::from_millis(2);

/// The number of waiters that poll as fast as a moving queue could reach them.
const NEAR_FRONT: u32 = 8;

/// The shortest interval at which the first waiter polls a queue that is moving.
const POLL_MIN: Duration = Duration::from_millis(1);
