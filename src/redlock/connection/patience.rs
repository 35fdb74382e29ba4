//! The extra time that a slow server gets before its connection is replaced.
//!
//! A silent connection is replaced after the connect timeout, because it may be dead. On an
//! overloaded server, that only adds a handshake and repeats the commands. Two facts show that a
//! server is slow instead of dead: it replies late, or it accepts a new connection. Both lengthen
//! the time for replies. The second is weak, so [`Redial`](super::redial::Redial) cuts it
//! short if the node is needed. The time to open a transport stays the same, so the end of a
//! network outage is noticed as quickly.
//!
//! A TLS handshake that is answered late shows a server that is busy with those of other clients.
//! A reconnect would add another, so this earns the most time.

use std::time::Duration;

use crate::types::Time;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Patience {
    extra: Duration,
    /// When the extra time lapses.
    until: Time,
}

/// A handshake that has outlived its connection attempt, and how long it has taken.
#[derive(Clone, Copy, Debug)]
pub enum LateHandshake {
    /// The commands that set up a connection, which is no longer in use.
    Resp(Duration),
    Tls(Duration),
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

    /// Records that a server has answered a handshake after its timeout.
    pub(crate) fn record_late(&mut self, now: Time, handshake: LateHandshake, timeout: Duration) {
        match handshake {
            LateHandshake::Resp(delay) => self.record_delay(now, delay, timeout),
            LateHandshake::Tls(delay) => {
                let limit = timeout.saturating_mul(SLOWNESS_MAX);
                let longest = delay.saturating_mul(TLS_DELAY_GROWTH).min(limit);
                self.raise(now, longest, timeout, now.after(longest));
            }
        }
    }

    /// Ends the extra time soon if the latest `round_trip` shows that the server has
    /// recovered. Commands that are sent within the next `timeout` still get the extra time, but no
    /// more than a silent server would.
    #[inline]
    pub(crate) fn record_reply(
        &mut self,
        now: Time,
        round_trip: impl FnOnce() -> Option<Duration>,
        timeout: Duration,
    ) {
        if now < self.until && round_trip().is_some_and(|it| it < timeout / DELAY_GROWTH) {
            self.until = self.until.min(now.after(timeout.saturating_mul(2)));
            self.extra = self.extra.min(timeout.saturating_mul(SILENCE_MAX - 1));
        }
    }

    /// Raises the time for a reply to about `wanted`.
    fn allow(&mut self, now: Time, wanted: Duration, timeout: Duration) {
        let longest = wanted.min(timeout.saturating_mul(SILENCE_MAX));
        self.raise(now, longest, timeout, now.after(longest.saturating_mul(MEMORY)));
    }

    /// Raises the time for a reply to at most `longest`, and keeps it `until` the given time.
    fn raise(&mut self, now: Time, longest: Duration, timeout: Duration, until: Time) {
        if longest > timeout {
            // The jitter keeps many clients from reconnecting at once. The clock's low digits are
            // random enough for that.
            let jitter = longest / 8000 * u32::try_from(now.as_nanos() % 997).unwrap_or(0);
            self.extra =
                self.extend(now).since(now).max((longest - jitter).saturating_sub(timeout));
            self.until = self.until.max(until);
        }
    }

    /// Adds the extra time to the `deadline` of a reply.
    #[inline]
    pub(crate) fn extend(&self, deadline: Time) -> Time {
        if deadline < self.until { deadline.after(self.extra) } else { deadline }
    }
}

/// The longest time before a silent server gets a new connection, in connect timeouts. It bounds an
/// idle client's recovery from a proxy that accepts a connection and never serves it.
pub(super) const SILENCE_MAX: u32 = 8;

/// The longest time for a TLS handshake, and for a reply after a late one, in connect timeouts.
/// Redis 7.0 performs up to 1,000 handshakes before it reads a command, which takes half a minute
/// on a tenth of a core.
pub(super) const SLOWNESS_MAX: u32 = 64;

/// The factor by which a reply may be slower than a late TLS handshake. A client near the front of
/// a crowd waits for the handshakes of all the others.
const TLS_DELAY_GROWTH: u32 = 16;

/// The factor by which the next reply may be slower than the last. When many waiters join a wait
/// queue, their joins cost the server many times as much as the commands before them.
const DELAY_GROWTH: u32 = 32;

/// How long a raised timeout stays in effect, as a multiple of that timeout.
const MEMORY: u32 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_tls_handshake_earns_long_waits_until_a_prompt_reply() {
        let now = Time::from_nanos(0);
        let timeout = Duration::from_secs(1);
        let wait = |patience: Patience| patience.extend(now.after(timeout)).since(now).as_secs();
        for (delay, expected) in [(2, 32), (30, 64)] {
            let mut patience = Patience::default();
            patience.record_late(now, LateHandshake::Tls(Duration::from_secs(delay)), timeout);
            patience.record_reply(now, || Some(timeout), timeout);
            assert_eq!(wait(patience), expected);
            patience.record_reply(now, || Some(Duration::ZERO), timeout);
            assert_eq!(wait(patience), 8);
            assert_eq!(patience.extend(now.after(timeout * 2)), now.after(timeout * 2));
        }
    }
}
