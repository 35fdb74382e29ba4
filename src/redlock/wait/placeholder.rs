//! Lets the next local request keep the entries of one that got a permit or slot by a handoff.
//!
//! Leaving the queues and joining them again would cost more than a turn from the nodes. The next
//! request arrived later, so its turn cannot come before those entries reach the front. Until then,
//! they stand in for it, and pass on with each further handoff.
//!
//! A placeholder never gets the lock, because its ticket would pass other lockers' waiters. The
//! request replaces it with its own entries when it is first, called or granted, or before any other
//! command that joins or claims.

use std::time::Duration;

use super::{
    Waiting,
    availability::NodeReport,
    key_set::KeySet,
    presence::QueuePresence,
    timer::TimerTable,
    waiter::{State, Waiter},
};
use crate::{
    redlock::{request::Obstacle, util::RequestId},
    types::Time,
};

/// The entries of a request that is ending, and what it knew about them.
pub(super) struct Placeholder {
    /// The request that takes them over.
    pub(super) heir: RequestId,
    state: State,
    timers: TimerTable,
    presence: QueuePresence,
    round_trip: Duration,
}

impl Waiting<'_> {
    /// Takes the entries of request `id`, which has been handed its lock, if the next request can
    /// keep them.
    pub(super) fn take_placeholder(&mut self, now: Time, id: RequestId) -> Option<Placeholder> {
        let heir = self.heir(now, id)?;
        let Waiter { state, timers, presence, history, .. } = self.waiter(id);
        if !matches!(state, State::Queued(_)) || !presence.has_entries() {
            return None;
        }
        Some(Placeholder {
            heir,
            state: std::mem::take(state),
            timers: std::mem::take(timers),
            presence: std::mem::take(presence),
            round_trip: history.round_trip,
        })
    }

    /// Returns the request that follows the only active request `id`, if it is about to join the
    /// queues for the first time.
    fn heir(&mut self, now: Time, id: RequestId) -> Option<RequestId> {
        let request = &self.requests[id];
        let queue = self.waiters.keys.get(request.kind(), request.key())?;
        let heir = queue.next_alike()?;
        let is_alone = queue.active().eq([id]);
        let position = self.waiter(id).position;
        let is_later = position < self.waiter(heir).position;
        let has_time = self.requests[heir].latest_retry(now).is_some();
        let is_new = self.waiter(heir).presence.ticket.is_none() && !self.waiters.has_joined(heir);
        let can_queue = self.usable_nodes(now, heir).is_some();
        (is_alone && is_later && has_time && is_new && can_queue).then_some(heir)
    }

    /// Gives `placeholder` to its heir, which has just become active.
    pub(super) fn adopt_placeholder(&mut self, now: Time, placeholder: Placeholder) {
        let Placeholder { heir, state, timers, presence, round_trip } = placeholder;
        self.waiters.start_listening(heir, &self.requests[heir]);
        self.stats.queued += 1;
        self.record_obstacle(heir, Obstacle::Holder(None));
        let waiter = self.waiter(heir);
        waiter.enter(state);
        waiter.timers = timers;
        waiter.presence = presence;
        waiter.presence.joined_at = Some(now);
        waiter.presence.is_placeholder = true;
        waiter.history.round_trip = round_trip;
        // Replies to the heir's earlier queries must not count as reports on these entries.
        waiter.history.checks += 1;
        let results = waiter.results().expect("a placeholder is queued");
        if !results.reports().all(NodeReport::is_parked) {
            // No reply to the previous request will reach the heir.
            results.forget_reports();
            self.refresh_by(heir, now);
        }
        self.plan(now, heir);
    }

    /// Removes the placeholder of request `id` from the queues, and gives the request its own
    /// ticket. Returns `false` if it has no placeholder.
    pub(crate) fn drop_placeholder(&mut self, now: Time, id: RequestId) -> bool {
        if !self.waiters.has_placeholder(id) {
            return false;
        }
        self.occupy(now, id, KeySet::default());
        let presence = &mut self.waiter(id).presence;
        let joined_at = presence.joined_at;
        *presence = QueuePresence::default();
        presence.joined_at = joined_at;
        if let Some(usable) = self.usable_nodes(now, id) {
            self.ticket(now, id, usable);
        }
        true
    }
}
