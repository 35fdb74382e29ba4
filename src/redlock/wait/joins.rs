//! Sends a queued waiter's joins, and handles the replies and notices that it receives.

use std::time::Duration;

use super::{
    Waiting,
    availability::{BACKUP_STEP, NodeReport, Status, Tracking, backup_delay, is_standby},
    entries::{entry, overdue, queried_key},
    history::RetryHistory,
    presence::{OfferMode, Relay},
    queued::{Queued, needs_tracked_join},
    sightings::Read,
    timer::Timer,
    waiter::{State, Waiter},
};
use crate::{
    redlock::{
        connection::session::{Caller, Purpose, WaitQuery},
        kind::Sharing,
        request::{Request, Spec},
        settings::Settings,
        util::{NodeId, RequestId},
        wire::queue::{self, Answer, CALL, Call, Notice, Offer, Operation, Place, Ticket},
    },
    types::Time,
};

impl Waiting<'_> {
    /// Sends `query` to `node` as a join, or only serves the queue if the waiter has no ticket.
    pub(crate) fn send_join(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        offer: Option<Offer>,
    ) {
        let id = query.request;
        let is_rejoin = self.is_absence_doubted(now, id, query.key_index.into(), node);
        let request = &self.requests[id];
        let waiter = self.waiters.by_request.at(id.slot());
        let session = &mut self.sessions[node.index()];
        let ticket = waiter.presence.ticket;
        let mut entry = entry(now, request, self.settings);
        entry.max_holders = match waiter.presence.relay {
            Relay::Active => u32::from(query.key_index) + 1,
            _ => waiter.presence.limit_on(now, node, entry.max_holders),
        };
        let call = Call {
            key: queried_key(request, query),
            ticket: ticket.unwrap_or(Ticket::NONE),
            operation: match ticket {
                Some(_) if is_rejoin => Operation::Rejoin(entry, offer),
                Some(_) => Operation::Join(entry, offer),
                None => Operation::Leave,
            },
        };
        let overdue = overdue(now, request, self.settings);
        if !session.call_queue(now, call, Caller::Waiter(query), overdue) {
            waiter.presence.reject(now, node);
            return self.refresh_by(id, now);
        }
        if is_rejoin {
            let index = query.key_index.into();
            let due = match session.sends_notifications() {
                true => None,
                false => waiter.sightings.due_read(now, index, node),
            };
            let holders = &waiter.holders;
            if due == Some(Read::Holder)
                || holders.has_seen_vanishing && holders.is_wanted(index, node)
            {
                session.query_occupants(now, Purpose::Holder(query), call.key, overdue);
            }
            if due == Some(Read::Expiry) {
                session.query_ttl(now, call.key, false, query, overdue);
            }
        }
        let can_track =
            ticket.is_some() && session.supports_tracking() && !waiter.distrusts_tracking();
        let tracks_at_once =
            matches!(waiter.state, State::Queued(Queued { tracks_at_once: true, .. }));
        let report = waiter.queried_report(query, node);
        report.status = Status::Asked;
        if report.tracking != Tracking::On && can_track {
            report.tracking = Tracking::Off;
            // A waiter with a subscription is usually called before tracking would help.
            if tracks_at_once || !session.is_subscribed() {
                self.query_ttl(now, node, query);
            }
        }
    }

    /// Makes the nodes track the keys of request `id` on which they do not yet.
    pub(super) fn watch(&mut self, now: Time, id: RequestId) {
        let Waiter { state, history, .. } = self.waiters.by_request.at(id.slot());
        let results = state.results().expect("the waiter is listening");
        // The read after an extension takes the place of a check.
        if results.reports().any(|it| it.doubted_at.is_some() && it.watch_at().is_some()) {
            self.stats.looks += 1;
            results.recheck_at = results.recheck_at.max(now.after(history.recheck));
        }
        for node in self.nodes() {
            for query in self.queries(id) {
                let report = self.waiter(id).queried_report(query, node);
                let Some(place) = report.place() else {
                    continue;
                };
                if report.watch_at().is_none() {
                    continue;
                }
                if needs_tracked_join(place) {
                    self.refresh_by(id, now);
                } else {
                    self.query_holder(now, node, query, place);
                    self.query_ttl(now, node, query);
                }
            }
        }
        self.plan(now, id);
    }

    /// Reads the holder of the key of `query` on `node`, if that can save the waiter at `place` a join.
    fn query_holder(&mut self, now: Time, node: NodeId, query: WaitQuery, place: Place) {
        let request = &self.requests[query.request];
        let holders = &self.waiters.by_request.at(query.request.slot()).holders;
        if !holders.is_wanted(query.key_index.into(), node) || !is_standby(place) {
            return;
        }
        let key = queried_key(request, query);
        let overdue = overdue(now, request, self.settings);
        self.sessions[node.index()].query_occupants(now, Purpose::Holder(query), key, overdue);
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
        let id = query.request;
        let needs_any_key = self.requests[id].needs_any_key();
        if let Answer::Notice { notice: Notice::Place(place), .. } = answer {
            // A waiter that has left the queues meanwhile would miss the holder's release.
            if self.waiters.is_queued(id) {
                self.place_seen(now, id, query.key_index.into(), node, place);
            }
        }
        let waiter = self.waiter(id);
        let status = match answer {
            Answer::Notice { notice: Notice::Place(place), .. } if place.is_turn() => {
                if matches!(waiter.state, State::Queued(Queued { has_offer: true, .. })) {
                    waiter.presence.offer_mode = OfferMode::Failed;
                }
                Status::Open
            }
            Answer::Notice { notice: Notice::Place(place), .. } => {
                if waiter.presence.relay == Relay::Active
                    && !(place.is_relayed && place.is_subscribed)
                {
                    waiter.timers.advance(Timer::Refresh, now);
                }
                waiter.presence.has_found_full |=
                    place.state == queue::State::Listed || needs_any_key;
                waiter.record_place(now, place);
                waiter.keep_entry(place);
                Status::Taken { place, at: now }
            }
            Answer::Notice { notice: Notice::Grant(_), .. } => Status::Open,
            Answer::Notice { notice: Notice::Vanished(absence), micros } => {
                self.key_vanished(now, node, query, micros, absence)
            }
            Answer::Notice { .. } => Status::Unknown,
            Answer::NoScript => unreachable!("the engine repeats the call"),
            Answer::Failed | Answer::Unrouted => {
                waiter.presence.reject(now, node);
                self.review_access(now, id);
                Status::Unknown
            }
        };
        if let Answer::Notice { micros, .. } = answer
            && self.waiters.is_queued(id)
        {
            self.answer_seen(node, query, micros);
        }
        let has_quorum = self.record_reply(now, node, query, status);
        let delay = if has_quorum { self.backoff(id) } else { Duration::ZERO };
        let waiter = self.waiters.by_request.at(id.slot());
        match &mut waiter.state {
            State::Queued(_) if waiter.presence.ticket.is_none() => self.clock_received(now, id),
            State::Queued(queued) if has_quorum => {
                if let Some(place) = queued.results.best_place(self.quorum) {
                    queued.adjust_polling(now, place, &waiter.history, delay);
                }
            }
            _ => {}
        }
        self.plan(now, id);
    }

    /// Returns the waiter that may have an entry with `ticket` for `key`, and the index of that key
    /// among its keys.
    pub(crate) fn find_entry(&mut self, key: &[u8], ticket: Ticket) -> Option<(RequestId, usize)> {
        let mut listeners = self.listeners(Some(key)).into_iter();
        listeners.find(|(id, index)| self.waiter(*id).presence.has_entry(ticket, *index))
    }

    /// Makes request `id` join its queues again as soon as it can. If it is not queued, it joins or
    /// leaves them with its next step anyway.
    pub(crate) fn join_again(&mut self, now: Time, id: RequestId) {
        if self.waiters.is_queued(id) {
            self.refresh_by(id, now);
            self.plan(now, id);
        }
    }

    /// Handles a `place` that `node` has published for the waiter with `ticket`. Returns `false` if
    /// no such waiter has an entry for `key`.
    pub(crate) fn place_received(
        &mut self,
        now: Time,
        node: NodeId,
        key: &[u8],
        ticket: Ticket,
        place: Place,
    ) -> bool {
        let Some((id, index)) = self.find_entry(key, ticket) else {
            return false;
        };
        if self.waiters.is_queued(id) {
            self.place_seen(now, id, index, node, place);
        }
        let fresh_for = fresh_for(self.requests[id].spec(), self.settings);
        let can_offer = self.can_offer(id);
        let waiter = self.waiters.by_request.at(id.slot());
        let patience = waiter.patience();
        let State::Queued(Queued { results, has_offer, .. }) = &mut waiter.state else {
            // A join of the line would not report this call, so the next attempt must find it.
            if place.is_turn() {
                self.requests[id].slots_mut().start_at(index);
            }
            return true;
        };
        results.quiet_until = now;
        let is_old = now.since(results.sent_at) > fresh_for / 2;
        let offer_ends = results.sent_at.after(fresh_for);
        // The reply that is on its way is newer than the notice.
        let Some(report) =
            results.report(index, node).filter(|report| report.status != Status::Asked)
        else {
            return true;
        };
        if place.is_turn() {
            report.status = Status::Open;
            waiter.presence.set_offer_mode(OfferMode::Allowed);
            // An offer needs no quorum of calls, because each node answers it separately.
            self.refresh_by(id, if can_offer { now } else { now.after(patience) });
        } else {
            let is_stored = report.last_place().is_none_or(|place| place.has_offer);
            let is_subscribed =
                place.position == 0 || report.last_place().is_none_or(|it| it.is_subscribed);
            let place = Place { is_subscribed, has_offer: is_stored, ..place };
            report.status = Status::Taken { place, at: now };
            // Behind a holder that has not come through the queue, each join of a later waiter
            // repeats the notice, although the turn is no nearer.
            let may_expire = *has_offer && is_old && place.is_managed;
            let is_next_offer = *has_offer && place.position == 0;
            let needs_own_entry = waiter.presence.is_placeholder && place.position == 0;
            waiter.record_place(now, place);
            if place.asks_to_rejoin() || is_next_offer && !is_stored || needs_own_entry {
                self.refresh_by(id, now);
            } else if may_expire && waiter.presence.is_first_within(now, fresh_for) {
                // A call costs the nodes more than a renewal, and a fast queue reaches its first
                // waiter before a renewal could. The offer is used up first. The notice has given a
                // first waiter's entry and reservation at least that long.
                self.refresh_by(id, offer_ends);
            } else {
                waiter.keep_entry(place);
            }
        }
        self.plan(now, id);
        true
    }

    /// Records that `node` has granted the offer of request `id`, which still lacks a quorum.
    pub(crate) fn offer_granted(&mut self, now: Time, id: RequestId, node: NodeId) {
        let needed = self.quorum.needed();
        let (request, waiter) = self.parts(id);
        if let Some(results) = waiter.results() {
            results.set_all(node, Status::Open);
            results.quiet_until = now;
            // Until a quorum has replied, the known round trip may be that of a nearby minority.
            let patience = match results.replies < needed {
                true => waiter.patience().max(request.spec().node_timeout),
                false => waiter.yield_after(request),
            };
            waiter.timers.advance(Timer::Yield, now.after(patience));
            self.plan(now, id);
        }
    }
}

impl Waiter {
    /// Returns how long the waiter keeps a minority of grants.
    ///
    /// A reader's entry is in no other reader's way, and many readers can make one node lag behind
    /// another. Giving up early would only add to that load, unless a node has called an earlier
    /// waiter, which needs the other nodes.
    pub(super) fn yield_after(&mut self, request: &Request) -> Duration {
        let is_reserved = |place: Place| place.state == queue::State::Reserved;
        let is_in_the_way = self
            .results()
            .is_some_and(|it| it.reports().filter_map(NodeReport::place).any(is_reserved));
        match request.kind().sharing() {
            Sharing::Readers if !is_in_the_way => self.patience().max(request.spec().node_timeout),
            Sharing::Readers | Sharing::None | Sharing::Permits => self.patience(),
        }
    }

    /// Records `place`. A relayed waiter must join all its queues before it has to watch their locks.
    fn record_place(&mut self, now: Time, place: Place) {
        self.presence.position = place.position;
        self.presence.worst_position = self.presence.worst_position.max(place.position);
        if self.presence.relay == Relay::Active {
            self.timers.advance(Timer::Refresh, now.after(backup_delay(place) + BACKUP_STEP));
        }
    }

    /// Schedules the join without which an entry lapses if it is first behind a list of holders.
    /// Later news does not postpone that join.
    fn keep_entry(&mut self, place: Place) {
        let is_owed = place.state == queue::State::Listed && place.position == 0;
        if is_owed && let Some(results) = self.state.results() {
            self.timers.advance(Timer::Refresh, results.sent_at.after(CALL));
        }
    }
}

/// Returns the longest random delay before a called waiter's attempt. It must respond before its
/// call lapses.
pub(super) fn max_jitter(history: &RetryHistory, ttl: Duration) -> Duration {
    match history.misses {
        0 | 1 => Duration::ZERO,
        misses => (history.jitter_unit() * (1 << misses.min(10))).min(CALL / 3).min(ttl / 8),
    }
}

/// Returns for how long after receiving it a node may grant an offer for a request with `spec`. The
/// lock's validity is shorter by up to that time.
pub(crate) fn fresh_for(spec: &Spec<'_>, settings: &Settings) -> Duration {
    let slack = spec.ttl.validity(settings.drift).saturating_sub(spec.min_validity);
    (spec.ttl.duration() / 8).min(slack / 2).min(FRESH_MAX)
}

/// The longest time for which an offer can be granted. A waiter that is paused within this time
/// costs a whole TTL, like a holder that has crashed.
const FRESH_MAX: Duration = Duration::from_millis(500);
