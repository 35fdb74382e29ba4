//! Begins and sends a check, and records the replies in the ways that all listening states share.

use super::{
    Step, Waiting,
    availability::{NodeReport, Status, Tracking, is_near},
    check_results::CheckResults,
    entries::{entry, overdue, queried_key},
    key_set::KeySet,
    presence::{OfferMode, QueuePresence, Relay},
    queued::Queued,
    timer::Timer,
    waiter::State,
};
use crate::{
    redlock::{
        connection::session::WaitQuery,
        request::Obstacle,
        util::{NodeId, NodeSet, RequestId},
        wire::queue::{self, Offer, Ticket},
    },
    types::Time,
};

/// A check that has begun. The engine sends it to each of `nodes` with [`Waiting::send_check`], and
/// then calls [`Waiting::plan`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckPlan {
    pub(crate) nodes: NodeSet,
    /// The waiter's ticket, if the check should offer a token.
    pub(crate) offers_as: Option<Ticket>,
    /// `true` if the check joins the queues of `nodes`, which also serves them.
    pub(crate) joins: bool,
}

/// How a check asks the nodes.
#[derive(Clone, Copy, Debug)]
enum Method {
    /// It calls the queue script.
    Queue,
    /// It sends `PTTL`, because the request cannot use a quorum of queues.
    Poll,
}

// Sending.
impl Waiting<'_> {
    /// Begins a check for `step`, which is [`Step::Check`], [`Step::Offer`] or [`Step::Yield`].
    ///
    /// `granted` contains the nodes that have granted the request's offer, which are not asked.
    pub(crate) fn begin_check(
        &mut self,
        now: Time,
        id: RequestId,
        step: Step,
        granted: NodeSet,
    ) -> CheckPlan {
        match step {
            Step::Offer => self.waiter(id).presence.set_offer_mode(OfferMode::Allowed),
            Step::Yield => self.waiter(id).presence.set_offer_mode(OfferMode::Withheld),
            _ => {}
        }
        self.record_distance(now, id);
        let usable = self.usable_nodes_or_leave(now, id);
        let method = if usable.is_some() { Method::Queue } else { Method::Poll };
        let ticket = usable.and_then(|usable| self.ticket(now, id, usable));
        let QueuePresence { offer_mode, full_until, .. } = self.waiter(id).presence;
        let offers = offer_mode == OfferMode::Allowed && full_until <= now && self.can_offer(id);
        let offers_as = if offers { ticket } else { None };
        let granted = if offers_as.is_some() { granted } else { NodeSet::default() };
        let keys = self.checked_keys(now, id, method);
        if let (Some(usable), Some(_)) = (usable, ticket) {
            self.prepare_join(now, id, keys.clone(), usable);
        }
        let mut results = self.open_results(now, id, keys, method);
        let nodes = self.choose_nodes(now, id, &mut results, method, granted);
        self.carry_over_timers(now, id, granted);
        let waiter = self.waiter(id);
        let state = match method {
            Method::Poll => State::Polling(results),
            Method::Queue => {
                let previous = if let State::Queued(it) = &waiter.state { Some(it) } else { None };
                State::Queued(Queued::new(results, offers_as.is_some(), previous))
            }
        };
        waiter.enter(state);
        if waiter.is_polling() && !waiter.presence.rejected_by.is_empty() {
            // No notification reports that the queue is usable again.
            waiter.timers.set(Timer::Refresh, waiter.presence.retry_at);
        }
        if ticket.is_some() {
            self.keep_queues(now, id);
        }
        CheckPlan { nodes, offers_as, joins: ticket.is_some() }
    }

    /// Schedules the next join of request `id`, which joins `now`, unless its queues will last
    /// until its deadline. Any other reason for a join can be postponed for longer than they last.
    ///
    /// Half of their lifetime is left for a slow node or a paused process. Other waiters cannot
    /// make a queue expire sooner, because a join never shortens its TTL.
    fn keep_queues(&mut self, now: Time, id: RequestId) {
        let request = &self.requests[id];
        let queue_ttl = entry(now, request, self.settings).queue_ttl;
        if request.spec().deadline.is_some_and(|deadline| now.after(queue_ttl) < deadline) {
            self.refresh_by(id, now.after(queue_ttl / 2));
        }
    }

    /// Returns the indices of the keys that the next check of request `id` asks about.
    fn checked_keys(&mut self, now: Time, id: RequestId, method: Method) -> KeySet {
        let (request, waiter) = self.parts(id);
        match method {
            Method::Queue if waiter.presence.ticket.is_none() => KeySet::one(0),
            Method::Queue if request.needs_several_keys() => waiter.keys_to_join(now, request),
            _ => (0..request.keys().count()).collect(),
        }
    }

    /// Counts a check of `keys`, and returns its results, which are still empty.
    fn open_results(
        &mut self,
        now: Time,
        id: RequestId,
        keys: KeySet,
        method: Method,
    ) -> CheckResults {
        let delay = self.backoff(id);
        let nodes = self.nodes();
        let request = &self.requests[id];
        self.waiters.start_listening(id, request);
        let waiter = self.waiters.by_request.at(id.slot());
        let timeout = request.spec().node_timeout;
        // If a queued waiter has to poll, the replies move this poll to an earlier time.
        let poll = if matches!(method, Method::Poll) { delay } else { delay.max(timeout) };
        if waiter.history.recheck.is_zero() || waiter.timers.is_due(Timer::Recheck, now) {
            waiter.history.lengthen_recheck(self.settings.recheck);
        }
        let recheck = waiter.history.recheck;
        let recheck_at = now.after(self.random.delay(recheck * 7 / 8, recheck));
        let mut results =
            CheckResults::new(now, keys, self.sessions.len(), now.after(poll), recheck_at);
        if let Some(previous) = waiter.state.results() {
            self.stats.looks += 1;
            if previous.keys == results.keys {
                let is_unchanged = |node: &NodeId| previous.is_watched(*node, now.after(timeout));
                results.keep_tracking(nodes.filter(is_unchanged).collect());
            }
            // Spurious notifications come in quick succession.
            if now.since(previous.sent_at) >= self.settings.recheck / 2 {
                waiter.history.futile_checks = 0;
            }
        }
        waiter.history.checks += 1;
        results
    }

    /// Returns the nodes that a check asks, and records in `results` why it omits the others.
    fn choose_nodes(
        &mut self,
        now: Time,
        id: RequestId,
        results: &mut CheckResults,
        method: Method,
        granted: NodeSet,
    ) -> NodeSet {
        let nodes = self.nodes();
        let mut asked = NodeSet::default();
        let request = &self.requests[id];
        let waiter = self.waiters.by_request.at(id.slot());
        let skipped = match method {
            // Ask the nodes that have timed out too, because only their replies show whether they
            // are overloaded.
            Method::Poll if waiter.had_timeout => NodeSet::default(),
            Method::Poll => waiter.failing,
            Method::Queue => waiter.presence.rejected_by,
        };
        for node in nodes {
            let is_ready = self.sessions[node.index()].is_ready();
            let pause =
                self.sessions[node.index()].flushes.pause_end(now).map(|end| end.since(now));
            match self.quarantines.remaining(now, node, request.keys()).max(pause) {
                _ if granted.contains(node) => {
                    results.set_all(node, Status::Open);
                    results.replies += 1;
                }
                _ if !is_ready => results.set_all(node, waiter.status_of_disconnected(node)),
                Some(left) => results.set_all(node, Status::Quarantined { until: now.after(left) }),
                None if skipped.contains(node) => {}
                None => asked.insert(node),
            }
        }
        if waiter.presence.relay == Relay::Active {
            asked.for_each(|node| results.set_all(node, Status::Relayed));
        }
        asked
    }

    /// Updates the timers that outlast a check. The nodes in `granted` have granted the offer.
    fn carry_over_timers(&mut self, now: Time, id: RequestId, granted: NodeSet) {
        let (request, waiter) = self.parts(id);
        let yield_at = now.after(waiter.patience().max(request.spec().node_timeout));
        let timers = &mut waiter.timers;
        match granted.is_empty() {
            true => timers.set(Timer::Yield, None),
            false => timers.advance(Timer::Yield, yield_at),
        }
        if timers.is_due(Timer::Reserve, now) {
            timers.set(Timer::Reserve, None);
        }
    }

    /// Sends the current check of request `id` to `node`, with `offer` if the plan asks for one.
    pub(crate) fn send_check(
        &mut self,
        now: Time,
        id: RequestId,
        node: NodeId,
        offer: Option<Offer>,
    ) {
        for query in self.queries(id) {
            match self.waiter(id).is_polling() {
                true => self.send_poll(now, node, query),
                false => self.send_join(now, node, query, offer),
            }
        }
    }

    /// Iterates over the queries of the current check of request `id`, one for each key that it
    /// asks about.
    pub(super) fn queries(&mut self, id: RequestId) -> impl Iterator<Item = WaitQuery> + use<> {
        let waiter = self.waiter(id);
        let keys = waiter.results().expect("a check has begun").keys.clone();
        let check = waiter.history.checks;
        let last = keys.last();
        let skipped = if waiter.presence.relay == Relay::Active { keys.len() - 1 } else { 0 };
        keys.iter().skip(skipped).map(move |index| {
            let key_index = u8::try_from(index).expect("a request has at most 256 keys");
            WaitQuery { request: id, check, key_index, is_last: Some(index) == last }
        })
    }

    /// Sends `PTTL` for the key of `query` to `node`, and has the node track that key unless it
    /// already does. Returns the node's report on it if the query was sent.
    pub(super) fn query_ttl(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
    ) -> Option<&mut NodeReport> {
        let request = &self.requests[query.request];
        let report = self.waiters.by_request.at(query.request.slot()).queried_report(query, node);
        let key = queried_key(request, query);
        let starts_tracking = report.tracking != Tracking::On;
        let session = &mut self.sessions[node.index()];
        let overdue = overdue(now, request, self.settings);
        let is_sent = session.query_ttl(now, key, starts_tracking, query, overdue);
        if starts_tracking {
            report.tracking = if is_sent { Tracking::Requested } else { Tracking::Unavailable };
        }
        is_sent.then_some(report)
    }
}

// Receiving.
impl Waiting<'_> {
    /// Returns `true` if `query` belongs to the latest check of a request that is still waiting.
    pub(crate) fn is_current(&mut self, query: WaitQuery) -> bool {
        self.requests.get(query.request).is_some()
            && self.waiter(query.request).history.checks == query.check
    }

    /// Records the `status` that `node` has replied to the current `query`. Returns `true` if this
    /// reply completes a quorum.
    pub(super) fn record_reply(
        &mut self,
        now: Time,
        node: NodeId,
        query: WaitQuery,
        status: Status,
    ) -> bool {
        let waiter = self.waiters.by_request.at(query.request.slot());
        let Some(results) = waiter.state.results() else {
            return false;
        };
        self.sessions[node.index()].record_reply_time(now, now.since(results.sent_at));
        let is_free = matches!(status, Status::Open | Status::Quarantined { .. });
        if is_free && results.unchanged.contains(node) {
            self.sessions[node.index()].record_missed_notification();
        }
        if let Some(report) = results.report(query.key_index.into(), node) {
            report.status = status;
        }
        results.replies += u8::from(query.is_last);
        let request = &self.requests[query.request];
        // Other data in one of several slots leaves the others.
        let has_choice = request.needs_any_key() && request.slots().count() > 1;
        if query.is_last
            && results.replies >= self.quorum.needed()
            && !has_choice
            && let Some(queue) = self.waiters.keys.get_mut(request.kind(), request.key())
        {
            queue.has_other_data =
                results.has_endless_key(self.quorum).unwrap_or(queue.has_other_data);
        }
        if !query.is_last || results.replies != self.quorum.needed() {
            return false;
        }
        let history = &mut waiter.history;
        history.round_trip = now.since(results.sent_at);
        if let Some(place) = results.best_place(self.quorum) {
            let expiry = place.ttl.map(|ttl| now.after(ttl));
            match place.state == queue::State::Held
                && is_near(history.expiry, expiry, history.round_trip)
            {
                true => history.futile_checks += 1,
                false => {
                    history.expiry = expiry;
                    history.futile_checks = 0;
                }
            }
        }
        if results.reports().any(|report| report.place().is_some()) {
            self.record_obstacle(query.request, Obstacle::Holder(None));
        }
        self.adapt_to_load(now, query.request);
        let (request, waiter) = self.parts(query.request);
        if waiter.timers.is_running(Timer::Yield, now) {
            let yield_at = now.after(waiter.yield_after(request));
            waiter.timers.advance(Timer::Yield, yield_at);
        }
        true
    }
}
