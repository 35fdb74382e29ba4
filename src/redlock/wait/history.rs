//! What a waiter remembers of its earlier checks and attempts.

use std::time::Duration;

use crate::types::{Time, node_timeout::NEARBY_TIMEOUT_MAX};

/// The history that keeps a waiter from asking the nodes too often or too rarely.
#[derive(Debug, Default)]
pub(super) struct RetryHistory {
    /// How long a quorum of nodes takes to reply.
    pub(super) round_trip: Duration,
    pub(super) congestion: Congestion,
    /// The number of checks so far. It identifies the replies to the latest one.
    pub(super) checks: u32,
    /// The current interval of [`Timer::Recheck`](super::timer::Timer::Recheck).
    pub(super) recheck: Duration,
    /// The number of attempts on a lock that seemed free that have failed in a row, and when the
    /// last one did.
    pub(super) misses: u32,
    pub(super) missed_at: Time,
    /// The lock's expiry as last seen, and the number of checks that have found it unchanged.
    pub(super) expiry: Option<Time>,
    pub(super) futile_checks: u32,
}

/// How much the nodes' load delays a waiter's checks.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    /// The lowest distance of the nodes since the request began to wait. A connection's own estimate
    /// rises with a lasting overload.
    pub(super) distance: Option<Duration>,
    /// The pause after the latest check, before jitter.
    pause: Duration,
    /// The longest delay of a poll.
    longest_delay: Duration,
}

impl RetryHistory {
    /// Doubles the interval between rechecks up to its limit, or starts it at `shortest`.
    pub(super) fn lengthen_recheck(&mut self, shortest: Duration) {
        self.recheck = (self.recheck * 2).clamp(shortest, shortest * RECHECK_GROWTH);
    }

    /// Returns the time by which the random delay before an attempt is scaled.
    pub(super) fn jitter_unit(&self) -> Duration {
        self.round_trip.clamp(JITTER_MIN, JITTER_MAX)
    }

    /// Returns `true` if the nodes were busy or stalled at the latest check.
    pub(super) fn was_delayed(&self) -> bool {
        self.delay() > NEARBY_TIMEOUT_MAX
    }

    /// Returns `true` if pauses up to `limit` have proved too short, because a reply took most of
    /// that time. Quicker replies do not disprove that, since the longer pauses may cause them.
    pub(super) fn outgrows(&mut self, limit: Duration) -> bool {
        self.congestion.longest_delay = self.congestion.longest_delay.max(self.delay());
        self.congestion.longest_delay > limit * 3 / 4
    }

    /// Returns the part of the latest round trip that the nodes' distance does not explain.
    fn delay(&self) -> Duration {
        self.round_trip.saturating_sub(self.congestion.distance.unwrap_or(self.round_trip) * 2)
    }

    /// Adapts the pause to the latest round trip, up to `limit`, and returns it.
    pub(super) fn adapt_pause(&mut self, limit: Duration) -> Duration {
        let pause = self.congestion.pause;
        let delay = self.delay();
        // A short delay may be jitter, so it is tolerated unless lost races show that many clients
        // compete. A delay above the default timeout for nearby nodes is never tolerated, whatever
        // this locker's own timeout, because it fails the attempts of clients with default
        // settings.
        let tolerance = if self.misses > 0 { PATIENCE_MIN } else { NEARBY_TIMEOUT_MAX };
        let wanted = match delay > tolerance {
            // One slow reply may be due to a stall, which is over.
            true if pause.is_zero() => PATIENCE_MIN,
            true => pause.max(delay) * 4,
            // A reply may be quicker only because the waiters pause, so shrink the pause gradually.
            false if delay > PATIENCE_MIN => pause,
            false if pause > PATIENCE_MIN => pause / 2,
            false => Duration::ZERO,
        };
        self.congestion.pause = wanted.min(limit);
        self.congestion.pause
    }
}

/// The delay that a busy machine can add to a reply even if all nodes are healthy.
pub(super) const PATIENCE_MIN: Duration = Duration::from_millis(10);

/// The longest interval between a waiter's checks, as a multiple of the initial interval. The
/// interval doubles up to this limit while the lock stays taken.
pub(super) const RECHECK_GROWTH: u32 = 6;

/// The bounds of the round-trip time that scales the random delay before an attempt.
const JITTER_MIN: Duration = Duration::from_micros(100);
const JITTER_MAX: Duration = Duration::from_millis(10);
