//! The state of a waiter in the nodes' wait queues.

use std::time::Duration;

use super::{
    availability::{NodeReport, Tracking},
    check_results::CheckResults,
    history::RetryHistory,
};
use crate::{
    redlock::wire::queue::{self, CALL, Place},
    types::Time,
};

/// The state of a waiter that is in the nodes' queues.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) results: CheckResults,
    pub(super) has_offer: bool,
    /// `true` if a reply to the previous check [needs a tracked join](needs_tracked_join).
    pub(super) tracks_at_once: bool,
    /// The position at the previous check, and the polling interval that was chosen for it.
    progress: Option<(u16, Duration)>,
}

impl Queued {
    pub(super) fn new(results: CheckResults, has_offer: bool, previous: Option<&Self>) -> Self {
        let mut places =
            previous.iter().flat_map(|it| it.results.reports()).filter_map(NodeReport::last_place);
        let tracks_at_once = places.any(needs_tracked_join);
        Self { results, has_offer, tracks_at_once, progress: previous.and_then(|it| it.progress) }
    }

    /// Chooses when to poll from `place`, if no node would notify the waiter.
    ///
    /// The lock is idle while the queue waits for a polling waiter, so that waiter polls faster
    /// while the queue moves. It never waits longer than the `delay` of its retry policy, or so long
    /// that a call could lapse.
    ///
    /// A waiter that has only key tracking hears of every handoff. Far from the front, it reacts at
    /// the same rate.
    pub(super) fn adjust_polling(
        &mut self,
        now: Time,
        place: Place,
        history: &RetryHistory,
        delay: Duration,
    ) {
        let is_far_back = u32::from(place.position) >= NEAR_FRONT
            && !place.is_subscribed
            && self.results.reports().any(|report| report.tracking != Tracking::Unavailable);
        let longest = if is_far_back { CALL / 2 } else { delay.min(CALL / 2) };
        let (previous, last) = self.progress.unwrap_or((0, longest));
        let position = u32::from(place.position);
        let moved = previous.saturating_sub(place.position);
        let shortest = history.round_trip.max(POLL_MIN) * (position + 1);
        let is_moving = previous != place.position || place.state == queue::State::Reserved;
        let interval = match moved {
            _ if is_moving && position < NEAR_FRONT => shortest,
            0 if is_far_back => shortest,
            0 => last * 2,
            // At the observed speed, this is half of the remaining wait.
            moved => shortest.max(last * position / u32::from(moved) / 2),
        };
        self.progress = Some((place.position, interval.min(longest)));
        self.results.poll_at = now.after(interval.min(longest));
        if is_far_back {
            self.results.quiet_until = self.results.quiet_until.max(self.results.poll_at);
        }
    }
}

/// Returns `true` if a waiter at `place` must start to track the key in the same write as a join.
///
/// A TTL that is read later does not show that a holder has left a list, or that a reservation has
/// passed to the next waiter. Only a subscribed waiter is told of the latter.
pub(super) fn needs_tracked_join(place: Place) -> bool {
    place.state == queue::State::Listed
        || place.state == queue::State::Reserved && !place.is_subscribed
}

/// The number of waiters that poll as fast as a moving queue could reach them.
const NEAR_FRONT: u32 = 8;

/// The shortest interval at which the first waiter polls a queue that is moving.
const POLL_MIN: Duration = Duration::from_millis(1);
