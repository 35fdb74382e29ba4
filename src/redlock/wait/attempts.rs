//! Updates a waiter when its attempt starts and when it fails.

use std::{cmp::Reverse, time::Duration};

use super::{
    Step, Waiting,
    presence::OfferMode,
    reservation::is_large,
    timer::Timer,
    waiter::{Cause, State},
};
use crate::{
    error::{Attempt, NodeError, Vote},
    redlock::util::{NodeId, NodeSet, RequestId},
    types::Time,
};

impl Waiting<'_> {
    /// Records that a request starts an attempt. Returns the index of the key to try, if the
    /// request needs any one of several and knows which is best.
    #[inline]
    pub(crate) fn attempt_started(&mut self, now: Time, id: RequestId) -> Option<usize> {
        let nodes = self.nodes();
        let request = &self.requests[id];
        // A request without a deadline has no waiter.
        request.spec().deadline?;
        let waiter = self.waiters.by_request.at(id.slot());
        waiter.unchanged_since_attempt = match &mut waiter.state {
            State::Polling(results) => nodes.filter(|node| results.is_tracked(*node)).collect(),
            _ => NodeSet::default(),
        };
        let is_chance = waiter.timers.is_due(Timer::Chance, now);
        let results =
            if is_chance && request.needs_any_key() { waiter.state.results() } else { None };
        // The last slot is preferred. All relayed waiters are in its queue, which notifies several
        // of them at each turn for as long as that slot is free.
        let best = results.and_then(|results| {
            let availabilities = results.availabilities(self.quorum, &waiter.history);
            availabilities
                .min_by_key(|(index, availability)| (availability.rank(), Reverse(*index)))
        });
        self.stats.told += u64::from(is_chance);
        let cause = match &waiter.state {
            _ if !is_chance => Cause::Schedule,
            State::Queued(it) if !it.results.is_any_open(self.quorum) => Cause::Guess,
            _ => Cause::Chance,
        };
        waiter.enter(State::Attempting(cause));
        best.map(|(index, _)| index)
    }

    /// Records that a quorum has granted the offer of request `id`, which now counts as an attempt.
    pub(crate) fn offer_accepted(&mut self, id: RequestId) {
        self.waiter(id).enter(State::Attempting(Cause::Offer));
    }

    /// Returns the nodes on which request `id` will join the wait queue after its failed `attempt`.
    /// A join serves the queue, so the attempt's release does not have to.
    ///
    /// A request for many keys joins only some of their queues. If a slow node grants the attempt
    /// late, its release therefore wakes nobody in the other queues. Those waiters find the key
    /// free through a notification or their next check.
    pub(crate) fn joins_after(&mut self, now: Time, id: RequestId, attempt: &Attempt) -> NodeSet {
        let request = &self.requests[id];
        let queue = self.waiters.keys.get(request.kind(), request.key());
        let joins = request.latest_retry(now).is_some()
            && (!request.kind().has_many_keys() || is_large(request) && attempt.is_contended())
            && attempt.granted() == 0
            && !queue.is_some_and(|queue| queue.is_surplus(id))
            && !self.is_held_here(id)
            && !self.lacks_budget(now, id);
        if joins { self.usable_nodes(now, id).unwrap_or_default() } else { NodeSet::default() }
    }

    /// Records the failed `attempt` of a request that goes on waiting, and returns its next step.
    pub(crate) fn attempt_failed(&mut self, now: Time, id: RequestId, attempt: &Attempt) -> Step {
        self.record_failing_nodes(now, id, attempt);
        let is_held_here = self.is_held_here(id);
        let request = &self.requests[id];
        let waiter = self.waiters.by_request.at(id.slot());
        debug_assert!(matches!(waiter.state, State::Attempting(_)), "{:?}", waiter.state);
        let cause =
            if let State::Attempting(cause) = waiter.state { cause } else { Cause::Schedule };
        let history = &mut waiter.history;
        let is_miss = cause != Cause::Schedule;
        // A wrong guess is no lost race, and must not delay the claim when the waiter's turn comes.
        if cause != Cause::Guess || attempt.granted() > 0 {
            history.misses = match now.since(history.missed_at) < MISSES_FORGOTTEN {
                true => history.misses + u32::from(is_miss),
                // This is the first failure for a while. If no node granted the attempt, the holder
                // may have extended the lock, so that does not count as a lost race.
                false => u32::from(is_miss && attempt.granted() > 0),
            };
            history.missed_at = now;
        }
        history.round_trip = attempt.elapsed;
        let queue = self.waiters.keys.open(request.kind(), request.key());
        queue.close_window();
        queue.limit_met = attempt.has_met_limit().then_some(attempt.ending);
        if !is_held_here {
            queue.retaken_since = None;
        }
        let lacked_validity = attempt.granted() >= attempt.quorum() && !attempt.is_contended();
        match cause {
            // An offer ages while it waits, so an acquire may still leave enough validity.
            Cause::Offer if lacked_validity => waiter.presence.offer_mode = OfferMode::Failed,
            _ if lacked_validity => {
                self.forfeit_turn(now, id);
                return Step::Wait;
            }
            _ if queue.is_surplus(id) => {
                self.step_back(now, id);
                return Step::Wait;
            }
            _ if is_held_here => {
                self.await_holder(now, id);
                return Step::Wait;
            }
            _ if request.needs_several_keys() => self.choose_keys(now, id, attempt, is_miss),
            _ => {}
        }
        // If a retry seems too slow for the deadline, only an attempt shows whether it still is.
        if self.requests[id].latest_retry(now).is_some() { Step::Check } else { Step::Attempt }
    }

    /// Records the nodes that the waiter must not rely on after `attempt`.
    fn record_failing_nodes(&mut self, now: Time, id: RequestId, attempt: &Attempt) {
        let nodes = self.nodes();
        let waiter = self.waiters.by_request.at(id.slot());
        // Overloaded nodes would never recover if each waiter that timed out began to poll. A waiter
        // whose attempts keep timing out leaves the queue, because it would waste its turns.
        let is_timeout = |vote: &Vote| matches!(vote, Vote::Unknown(NodeError::Timeout));
        let has_timeout = attempt.votes.iter().any(is_timeout);
        let had_timeout = std::mem::replace(&mut waiter.had_timeout, has_timeout);
        let is_excused = self.settings.wait_queue && !had_timeout;
        let is_failing = |(node, vote): &(NodeId, &Vote)| match vote {
            // The waiter knows when a quarantine ends, unless a cluster's router keeps track of it.
            Vote::NotSent(NodeError::Restarted { .. }) => {
                let is_forgotten = |key| self.waiters.forgotten.expiry(now, key, *node).is_some();
                self.sessions[node.index()].is_cluster()
                    && !self.requests[id].keys().any(is_forgotten)
            }
            Vote::NotSent(NodeError::Flushed) | Vote::Failed(NodeError::Flushed) => false,
            Vote::NotSent(_) | Vote::Unknown(_) if !self.sessions[node.index()].is_ready() => false,
            Vote::NotSent(_) | Vote::Failed(_) => true,
            vote => is_timeout(vote) && !is_excused,
        };
        waiter.failing =
            nodes.zip(attempt.votes.iter()).filter(is_failing).map(|(node, _)| node).collect();
    }
}

/// The time after which a failed attempt no longer delays the next one.
const MISSES_FORGOTTEN: Duration = Duration::from_secs(1);
