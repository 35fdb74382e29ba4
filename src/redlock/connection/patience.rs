//! The extra time that a slow server gets before its connection is replaced.
//!
//! A silent connection is replaced after the connect timeout, because it may be dead. On an
//! overloaded server, that only adds a handshake and repeats the commands. Two facts show that a
//! server is slow instead of dead: it replies late, or it accepts a new connection. Both lengthen
//! the time for replies. The time to open a transport stays the same, so the end of a network outage
//! is noticed as quickly.

use std::time::Duration;

use super::round_trip::RoundTripTimer;
use crate::types::Time;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    extra: Duration,
    /// When the extra time lapses.
    until: Time,
}

impl Patience {
    /// Records that a server has not replied on an open transport within `timeout` and the extra time.
    pub(crate) fn record_timeout(&mut self, now: Time, timeout: Duration) {
        let previous = timeout.saturating_add(self.extend(now).since(now));
        self.allow(now, previous.saturating_mul(2), timeout);
    }

    /// Records that a server has taken `delay` longer to reply than its distance explains.
    pub(crate) fn record_delay(&mut self, now: Time, delay: Duration, timeout: Duration) {
        self.allow(now, delay.saturating_mul(DELAY_GROWTH), timeout);
    }

    /// Ends the extra time soon if the latest round trip of `timer` shows that the server has
    /// recovered. Commands that are sent within the next `timeout` still get the extra time.
    #[inline]
    pub(crate) fn record_reply(&mut self, now: Time, timer: &RoundTripTimer, timeout: Duration) {
        if now < self.until && timer.latest().is_some_and(|it| it < timeout / DELAY_GROWTH) {
            self.until = self.until.min(now.after(timeout.saturating_mul(2)));
        }
    }

    /// Raises the time for a reply to about `wanted`.
    fn allow(&mut self, now: Time, wanted: Duration, timeout: Duration) {
        let longest = wanted.min(timeout.saturating_mul(GROWTH_MAX));
        if longest > timeout {
            // The jitter keeps many clients from reconnecting at once. The clock's low digits are
            // random enough for that.
            let jitter = longest / 8000 * u32::try_from(now.as_nanos() % 997).unwrap_or(0);
            self.extra =
                self.extend(now).since(now).max((longest - jitter).saturating_sub(timeout));
            self.until = self.until.max(now.after(longest.saturating_mul(MEMORY)));
        }
    }

    /// Adds the extra time to the `deadline` of a reply.
    #[inline]
    pub(crate) fn extend(&self, deadline: Time) -> Time {
        if deadline < self.until { deadline.after(self.extra) } else { deadline }
    }
}

/// The longest time for a reply, in connect timeouts. It also bounds the recovery from a proxy that
/// accepts a connection and never serves it.
const GROWTH_MAX: u32 = 8;

/// The factor by which the next reply may be slower than the last. When many waiters join a wait
/// queue, their joins cost the server many times as much as the commands before them.
const DELAY_GROWTH: u32 = 32;

/// How long a raised timeout stays in effect, as a multiple of that timeout.
const MEMORY: u32 = 4;
