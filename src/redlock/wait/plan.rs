//! Sets a waiter's timers from what it knows, and chooses its step when one fires.

use std::time::Duration;

use super::{
    Step, Waiting,
    availability::{Availability, NodeReport},
    joins, polling,
    presence::Relay,
    reservation::SMALL_MAX,
    timer::Timer,
    waiter::{State, Waiter},
};
use crate::{
    redlock::{
        kind::Sharing, quorum::Quorum, request::Request, util::RequestId, wire::queue::CALL,
    },
    types::Time,
};

impl Waiting<'_> {
    /// Updates the timers of a listening request that follow from the nodes' reports.
    ///
    /// That reads every report, and each key brings its own news. With many keys, the update is
    /// therefore left to the request's timer, which fires once for all news that arrives together.
    pub(crate) fn plan(&mut self, now: Time, id: RequestId) {
        let (request, waiter) = self.parts(id);
        match waiter.results() {
            Some(results) if results.keys.len() > SMALL_MAX && request.is_idle() => {
                results.has_news = true;
                self.timers.set(id.slot(), now);
            }
            _ => self.update_timers(now, id),
        }
    }

    fn update_timers(&mut self, now: Time, id: RequestId) {
        let (request, waiter) = self.parts(id);
        if !request.is_idle() {
            return;
        }
        if let State::Leaving(_) = waiter.state {
            let end = self.end_of_leaving(now, id);
            return self.timers.set(id.slot(), end);
        }
        let last_moment = self.next_last_moment(now, id);
        let request = &self.requests[id];
        let waiter = self.waiters.by_request.at(id.slot());
        let Some(availability) = waiter.availability(request, self.quorum) else {
            return;
        };
        let is_polling = waiter.is_polling();
        // A list can gain room between a refusal and the start of tracking, and its TTL does not show
        // that. The waiter therefore polls until an attempt has been refused while it was tracking.
        let may_have_room = is_polling
            && request.kind().sharing() != Sharing::None
            && waiter.unchanged_since_attempt.count() <= self.quorum.spare()
            && waiter.results().is_some_and(|results| results.has_held_key(self.quorum));
        let is_notified = availability.is_notified && !may_have_room;
        let ttl = request.spec().ttl.duration();
        if request.needs_several_keys() {
            waiter.review_keys(now, request, self.quorum);
        }
        let Waiter { state, timers, history, .. } = waiter;
        let results = state.results().expect("the waiter is listening");
        let jitter = match availability.due {
            Some(due) if is_polling => polling::max_jitter(history, ttl, due > now),
            // A called waiter has a reservation, so it can afford a delay. Any other queued waiter
            // must take the lock before a client outside the queue does.
            _ if availability.is_open => joins::max_jitter(history, ttl),
            _ => Duration::ZERO,
        };
        match availability.due.map(|due| (due, self.random.delay(Duration::ZERO, jitter))) {
            // Repeated news must not postpone an attempt that is about to start.
            Some((due, delay)) if due <= now => timers.advance(Timer::Chance, now.after(delay)),
            later => timers.set(Timer::Chance, later.map(|(due, delay)| due.after(delay))),
        }
        let is_called = !is_polling && results.is_any_open(self.quorum);
        let has_some = is_called && !availability.is_open;
        timers.set(Timer::Renew, has_some.then(|| results.sent_at.after(CALL / 3)));
        // A slow check makes the waiter keep a minority of grants for longer, which can block an
        // earlier waiter. Only another check shows that the nodes have caught up.
        let may_block = timers.is_running(Timer::Yield, now) && history.was_delayed();
        if may_block {
            timers.advance(Timer::Renew, results.sent_at.after(history.round_trip * 2));
        }
        timers.set(Timer::Watch, results.reports().filter_map(NodeReport::watch_at).min());
        timers.set(Timer::Poll, (!is_notified).then_some(results.poll_at));
        timers.set(Timer::Recheck, is_notified.then_some(results.recheck_at));
        timers.set(Timer::Deadline, last_moment);
        // Slow nodes get no further check before they have answered the last one.
        let earliest = match results.is_in_flight(self.quorum) {
            true => Time::NEVER,
            false if is_called || may_block => now,
            false => results.quiet_until,
        };
        let urgent = timers.get(Timer::Deadline).min(timers.get(Timer::Yield));
        let next = timers.next().max(earliest).min(urgent);
        self.timers.set(id.slot(), next.max(now));
    }

    /// Returns the step to take for a request whose timer has fired.
    ///
    /// The engine does not call this for a request that it has postponed because of congestion.
    pub(crate) fn timer_fired(&mut self, now: Time, id: RequestId) -> Step {
        if self.waiter(id).results().is_some_and(|results| std::mem::take(&mut results.has_news)) {
            self.update_timers(now, id);
            return Step::Wait;
        }
        if matches!(self.waiter(id).state, State::Away) {
            self.join_at_the_back(now, id);
        }
        let can_offer = self.can_offer(id);
        let quorum = self.quorum;
        let recheck = self.settings.recheck;
        let (request, waiter) = self.parts(id);
        let is_listed = request.kind().sharing() != Sharing::None;
        let timer = match waiter.state {
            State::Behind if request.spec().deadline.is_some_and(|it| now < it) => {
                return Step::Wait;
            }
            State::Behind | State::Leaving(_) => return Step::TimeOut,
            State::Throttled if request.spec().deadline.is_some_and(|it| it <= now) => {
                return Step::TimeOut;
            }
            State::Throttled => return self.step_after_throttle(now, id),
            // The last step is taken in time, however long the nodes take to answer a check.
            _ if request.latest_retry(now).is_none() => Timer::Deadline,
            State::Resting if waiter.timers.is_due(Timer::Start, now) => Timer::Start,
            State::Away | State::Resting | State::Attempting(_) => Timer::Deadline,
            // Several timers can end in one pause. A check follows a failed attempt anyway, whereas
            // an attempt after a check must wait for another pause.
            State::Polling(_) if waiter.timers.is_due(Timer::Poll, now) => Timer::Poll,
            _ => waiter.timers.first_due(now).unwrap_or(Timer::Refresh),
        };
        if timer.is_precaution() && self.make_way(now, id) {
            return Step::Wait;
        }
        let (request, waiter) = self.parts(id);
        match timer {
            Timer::Start => self.start(now, id),
            Timer::Deadline => self.last_step(now, id),
            Timer::Chance | Timer::Poll if waiter.is_polling() => Step::Attempt,
            Timer::Chance if waiter.presence.is_placeholder => Step::Check,
            Timer::Chance if can_offer => Step::Offer,
            Timer::Chance => match waiter.availability(request, quorum) {
                Some(it) if it.is_open || it.is_next && waiter.may_guess(request) => Step::Attempt,
                _ => Step::Check,
            },
            // No notification reports that one of a list's holders has expired.
            Timer::Recheck if waiter.is_polling() && is_listed => {
                waiter.history.lengthen_recheck(recheck);
                Step::Attempt
            }
            Timer::Yield => Step::Yield,
            Timer::Watch if !waiter.is_polling() => {
                self.watch(now, id);
                Step::Wait
            }
            Timer::Reserve
            | Timer::Refresh
            | Timer::Renew
            | Timer::Watch
            | Timer::Poll
            | Timer::Recheck => Step::Check,
        }
    }
}

impl Waiter {
    /// Returns `true` if the waiter may claim a turn that no node has reported.
    ///
    /// A claim for several keys would briefly reserve the free ones. A relayed waiter has a report
    /// on only one of its slots.
    fn may_guess(&self, request: &Request) -> bool {
        !request.needs_several_keys() && self.presence.relay != Relay::Active
    }

    /// Returns the combined availability of the checked keys, if the waiter is listening.
    fn availability(&mut self, request: &Request, quorum: Quorum) -> Option<Availability> {
        let combine = if request.needs_any_key() { Availability::or } else { Availability::and };
        let availabilities = self.state.results()?.availabilities(quorum, &self.history);
        availabilities.map(|(_, availability)| availability).reduce(combine)
    }
}
