//! The delay before reconnecting to a server.

use std::time::Duration;

use super::need::interval_before;
use crate::{error::NodeError, types::Time};

/// Exponential backoff between connection attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    /// Number of failed connections since the last reset. A successful command resets the count. So
    /// does a connection that stayed ready for at least `MAX`.
    failures: u32,
    /// When the connection last became ready.
    ready_at: Time,
    /// When the last connection attempt started.
    attempted_at: Time,
}

impl Backoff {
    pub(super) fn new(now: Time) -> Self {
        Self { failures: 0, ready_at: now, attempted_at: now }
    }

    pub(super) fn record_attempt(&mut self, now: Time) {
        self.attempted_at = now;
    }

    pub(super) fn record_ready(&mut self, now: Time) {
        self.ready_at = now;
    }

    /// Resets the backoff after the server has served a command successfully.
    pub(crate) fn record_success(&mut self) {
        self.failures = 0;
    }

    /// Records a failed connection, which lengthens later delays. Call this after computing the
    /// delay that follows this failure.
    pub(crate) fn record_failure(&mut self) {
        self.failures += 1;
    }

    /// Returns `true` if a connection has failed since the backoff was last reset.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Returns the shortest and longest delay before reconnecting after `error`.
    ///
    /// An authentication or configuration error always gets a delay, which grows to a higher limit
    /// than for other errors. Any other error gets no delay in these cases:
    ///
    /// - It is the first failure, either overall or since the last successful command.
    /// - The connection was ready for at least [`MAX`]. It is routine for a server to restart or to
    ///   close an idle connection.
    pub(super) fn delay_range(
        &mut self,
        now: Time,
        was_ready: bool,
        error: &NodeError,
    ) -> (Duration, Duration) {
        if was_ready && now.since(self.ready_at) >= MAX {
            self.failures = 0;
        }
        if matches!(error, NodeError::Auth(_) | NodeError::Config(_)) {
            let max = self.grown(REFUSED_MIN, REFUSED_MAX);
            return (max / 2, max);
        }
        let max = self.max_delay();
        // The time spent on an attempt that never became ready counts towards the delay.
        let spent = if was_ready { Duration::ZERO } else { now.since(self.attempted_at) };
        ((max / 2).saturating_sub(spent), max.saturating_sub(spent))
    }

    /// Returns a jittered delay before reconnecting, for a caller that has no random number
    /// generator. Authentication and configuration errors get the same backoff as any other
    /// failure.
    ///
    /// The jitter is derived from `now`. It keeps clients from all reconnecting at once.
    pub(crate) fn jittered_delay(&self, now: Time) -> Duration {
        let max = self.max_delay();
        let nanos = u64::try_from(max.as_nanos() / 2).unwrap_or(1).max(1);
        max / 2 + Duration::from_nanos(now.as_nanos() % nanos)
    }

    /// Shortens `delay`, so that the next attempt starts at most [`URGENT_MAX`] after the last.
    pub(super) fn hasten(&self, now: Time, delay: Duration) -> Duration {
        delay.min(self.attempted_at.after(URGENT_MAX).since(now))
    }

    /// Returns the longest reconnect delay after a failure other than an authentication or
    /// configuration error. It is zero for the first failure.
    fn max_delay(&self) -> Duration {
        if self.has_failed() { self.grown(MIN, MAX) } else { Duration::ZERO }
    }

    /// Returns `min` doubled for each failure, up to `max`.
    fn grown(&self, min: Duration, max: Duration) -> Duration {
        min.saturating_mul(1 << self.failures.min(10)).min(max)
    }
}

/// Returns the latest time for the attempt that follows one at `now`, if the node is needed `by` a
/// given time.
pub(super) fn attempt_before(now: Time, by: Time) -> Time {
    now.after(interval_before(now, by).max(URGENT_MAX))
}

/// The base of the exponential reconnect delay after an ordinary failure, such as a network error.
const MIN: Duration = Duration::from_millis(25);
/// The longest reconnect delay after an ordinary failure, such as a network error. A recovered node
/// should be tried again within a second, and one or two connection attempts per second are a
/// negligible load.
///
/// `Backoff::delay_range` also resets the backoff if a connection stayed ready for this long.
const MAX: Duration = Duration::from_millis(900);

/// The longest interval between attempts to reach a server for an urgent [need](super::Need). It is
/// the delay between two connects that RFC 8305 recommends.
pub(crate) const URGENT_MAX: Duration = Duration::from_millis(250);

/// The starting value of the exponential reconnect delay after an authentication or configuration
/// error.
///
/// Servers log refused logins and some ban the client, so this is longer than for other errors. It
/// is only a second, because an operator may be fixing the error while locks are held.
const REFUSED_MIN: Duration = Duration::from_secs(1);
/// The upper limit of the exponential reconnect delay that starts at `REFUSED_MIN`, after an
/// authentication or configuration error.
const REFUSED_MAX: Duration = Duration::from_secs(30);
