//! The state of one waiting request.

use std::time::Duration;

use super::{
    availability::{NodeReport, Status},
    check_results::CheckResults,
    history::{PATIENCE_MIN, RetryHistory},
    holders::KnownHolders,
    key_set::KeySet,
    presence::QueuePresence,
    queued::Queued,
    sightings::Sightings,
    timer::{Timer, TimerTable},
};
use crate::redlock::{
    connection::session::WaitQuery,
    keys::Position,
    util::{NodeId, NodeSet},
};

/// One request that has a deadline.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    /// Only [`enter`](Self::enter) replaces the state.
    pub(super) state: State,
    pub(super) timers: TimerTable,
    pub(super) position: Position,
    pub(super) presence: QueuePresence,
    pub(super) history: RetryHistory,
    pub(super) holders: KnownHolders,
    pub(super) sightings: Sightings,
    /// The nodes that failed the latest attempt for a reason other than contention.
    pub(super) failing: NodeSet,
    /// The nodes that have tracked the keys since before the latest attempt, without reporting a
    /// change. Their refusal still holds, which a polling waiter cannot tell from a list's TTL.
    pub(super) unchanged_since_attempt: NodeSet,
    /// `true` once the locker's budget has kept the request back.
    pub(super) was_throttled: bool,
    /// `true` if a node did not answer the latest attempt in time.
    pub(super) had_timeout: bool,
    /// `true` if the request gets the news about its keys.
    pub(super) is_listening: bool,
    /// `true` if a lock has been granted with too little validity.
    pub(super) has_forfeited: bool,
}

/// What a waiter is doing.
///
/// ```text
///    ┌─delay─▶ Away ◀────────────── too little validity ──┐
///    │          ▼                                         │
///   new ────▶ Behind ─active─▶ Resting ◀── local holder ──┤
///    │                            ▼                       │
///    └───────── active ──────▶ Attempting ────────────────┴──▶ granted, or failed
///                               │      ▲
///                       refused │      │ turn, grant, free key or deadline
///                               ▼      │
///                     ┌───────────────────────────┐
///                     │  Queued ◀──────▶ Polling  │   each check chooses anew
///                     └───────────────────────────┘
/// ```
///
/// A refused request that is not the first in its local queue returns to `Behind`. A request starts
/// as `Queued` if the previous one for its key met contention within the last second. During an
/// overload, it can be `Throttled` before it joins. `Leaving` replaces a queued waiter's last
/// attempt.
#[derive(Debug, Default)]
pub(super) enum State {
    /// The request is delayed, and stays out of the local queue so that it blocks no other.
    #[default]
    Away,
    /// Other requests are ahead in the local queue.
    Behind,
    /// The request is about to start, or waits for a holder on this locker. It ignores the nodes.
    Resting,
    /// The request's lock is busy, and it waits for the locker's budget. It ignores the nodes.
    Throttled,
    /// The nodes are voting on an acquire, or have granted the offer.
    Attempting(Cause),
    /// The request is in the nodes' wait queues, or joins them as soon as it has a ticket.
    Queued(Queued),
    /// The request cannot use those queues, and watches the key in order to race for it.
    Polling(CheckResults),
    /// The request has left the queues, and waits for a grant that is on its way.
    Leaving(CheckResults),
}

/// The reason for an attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Cause {
    /// The request has just started, or its time is nearly up.
    Schedule,
    /// The nodes' reports suggested that the lock was free.
    Chance,
    /// The request is first in the queues, and the key should have expired. The holder may have
    /// extended it.
    Guess,
    /// A quorum has granted the offer.
    Offer,
}

impl Waiter {
    /// Changes the state, and stops the timers of the previous one.
    pub(super) fn enter(&mut self, state: State) {
        self.timers.keep_only(match state {
            // A minority of grants is kept from one check to the next.
            State::Queued(_) => &[Timer::Yield, Timer::Reserve],
            _ => &[Timer::Reserve],
        });
        match &state {
            State::Queued(queued) => self.sightings.confine_to(&queued.results.keys),
            State::Attempting(_) | State::Polling(_) | State::Leaving(_) => {
                self.sightings.confine_to(&KeySet::default());
            }
            // The waiter would miss the holder's release.
            State::Away | State::Behind | State::Resting | State::Throttled => {
                self.sightings = Sightings::default();
            }
        }
        self.state = state;
    }

    /// Returns the nodes' reports, if the waiter is in a state that listens to them.
    pub(super) fn results(&mut self) -> Option<&mut CheckResults> {
        self.state.results()
    }

    /// Returns the report that `query` asks `node` for. The query must belong to the current check.
    pub(super) fn queried_report(&mut self, query: WaitQuery, node: NodeId) -> &mut NodeReport {
        let results = self.results().expect("a check has begun");
        results.report(query.key_index.into(), node).expect("the check includes the key")
    }

    pub(super) fn is_polling(&self) -> bool {
        matches!(self.state, State::Polling(_))
    }

    /// Returns what the waiter may expect of the disconnected `node`. A failing node may reconnect
    /// endlessly, so that wakes no waiter, and none may wait for it.
    pub(super) fn status_of_disconnected(&self, node: NodeId) -> Status {
        if self.failing.contains(node) { Status::Unknown } else { Status::Disconnected }
    }

    /// Returns how long to wait for the remaining nodes after some have reported a turn or a grant.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE_MIN.max(self.history.round_trip * 4)
    }

    /// Returns `true` if notifications keep arriving although the key does not change, as from a
    /// server whose tracking table is full.
    pub(super) fn distrusts_tracking(&self) -> bool {
        self.history.futile_checks >= FUTILE_CHECKS_MAX
    }
}

impl State {
    pub(super) fn results(&mut self) -> Option<&mut CheckResults> {
        match self {
            Self::Queued(Queued { results, .. })
            | Self::Polling(results)
            | Self::Leaving(results) => Some(results),
            Self::Away | Self::Behind | Self::Resting | Self::Throttled | Self::Attempting(_) => {
                None
            }
        }
    }
}

/// The number of checks that may find the same holder with the same expiry before the waiter polls.
const FUTILE_CHECKS_MAX: u32 = 16;
