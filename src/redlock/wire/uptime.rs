//! A server's uptime, and the record that marks it as false.
//!
//! Some services always report a short uptime. A client that has seen it stand still leaves a key,
//! so that only the first connection waits for it.

use std::time::Duration;

use super::{
    handshake::Identity,
    notification::{RemainingTtl, parse_pttl},
    resp::decode::{Reply, ReplyKind},
};
use crate::error::ProtocolError;

/// The command that reads the uptime.
pub(crate) const QUERY: &[&[u8]] = &[b"INFO", b"server"];

/// One reading of a server's uptime.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Uptime {
    /// The difference between the seconds of the server's wall clock now and at its start.
    pub secs: u64,
    /// That clock in microseconds, which servers report from Redis 6 on.
    pub clock_micros: Option<u64>,
}

impl Uptime {
    /// Parses the reply to [`QUERY`]. Returns `None` if it is an error or has no uptime.
    pub(crate) fn parse(reply: Reply<'_>) -> Result<Option<Self>, ProtocolError> {
        match reply.kind() {
            ReplyKind::Bulk(text) | ReplyKind::Verbatim(text) => {
                Ok(Identity::of(&String::from_utf8_lossy(text)).uptime())
            }
            ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(None),
            _ => Err(ProtocolError::UnexpectedReply),
        }
    }

    /// Returns the time since the second of the server's start began. All clients find the same
    /// moment if the server reports its clock.
    pub(crate) fn since_start_second(self) -> Duration {
        Duration::from_secs(self.secs).saturating_add(self.fraction())
    }

    /// Returns the time within which a true uptime advances.
    pub(crate) fn until_next_second(self) -> Duration {
        Duration::from_secs(1) - self.fraction()
    }

    /// Returns the time until the second reading. Without the server's clock, only a margin keeps a
    /// slow clock from passing for a false uptime.
    pub(crate) fn recheck_delay(self) -> Duration {
        self.until_next_second() + self.lag()
    }

    /// Returns how much later than expected the uptime can advance.
    pub(crate) fn lag(self) -> Duration {
        if self.clock_micros.is_none() { CLOCK_LAG_MAX } else { Duration::ZERO }
    }

    /// Returns `true` if the uptime has not advanced in the `later` reading, which was taken
    /// [in the next second](Self::until_next_second).
    pub(crate) fn is_stuck_at(self, later: Self) -> bool {
        let second = |uptime: Self| uptime.clock_micros.map(|micros| micros / MICROS_PER_SEC);
        // A clock that is set back stops a true uptime too.
        let has_clock_lagged =
            second(later) <= second(self) && later.clock_micros != self.clock_micros;
        later.secs <= self.secs && !has_clock_lagged
    }

    fn fraction(self) -> Duration {
        Duration::from_micros(self.clock_micros.unwrap_or(0) % MICROS_PER_SEC)
    }
}

/// Returns the key of the record. No lock can have that name, because its suffix is reserved.
pub(crate) fn record_key(key_prefix: &[u8]) -> Vec<u8> {
    [key_prefix, b"quorlock:false-uptime:fencing-counter:somebody-waits"].concat()
}

/// Returns `true` if the reply to the record's `PTTL` shows that it exists.
pub(crate) fn has_record(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    Ok(matches!(parse_pttl(reply)?, RemainingTtl::ExpiresIn(_)))
}

/// The age up to which a server can have a start-up quarantine. It keeps a long TTL from blocking a
/// new server for long.
pub(crate) const YOUTH: Duration = Duration::from_secs(30);

/// The lifetime of the record. It covers the interval of a monthly job.
pub(crate) const RECORD_TTL: Duration = Duration::from_hours(40 * 24);

/// The most by which a server's uptime lags after a second. It may come from a time that the server
/// updates ten times a second, and clocks drift.
const CLOCK_LAG_MAX: Duration = Duration::from_millis(150);

const MICROS_PER_SEC: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(secs: u64, clock_millis: Option<u64>) -> Uptime {
        Uptime { secs, clock_micros: clock_millis.map(|millis| millis * 1000) }
    }

    #[test]
    fn clock_gives_the_fraction_of_a_second() {
        let times = |it: Uptime| [it.since_start_second(), it.until_next_second()];
        assert_eq!(times(reading(3, Some(50_400))), [3400, 600].map(Duration::from_millis));
        assert_eq!(times(reading(3, None)), [3, 1].map(Duration::from_secs));
    }

    #[test]
    fn uptime_is_stuck_unless_it_advances_or_the_clock_lags() {
        let first = reading(3, Some(50_400));
        assert!(!first.is_stuck_at(reading(4, Some(51_000))));
        assert!(first.is_stuck_at(reading(3, Some(51_000))));
        assert!(first.is_stuck_at(first), "the whole reply is constant");
        assert!(!first.is_stuck_at(reading(3, Some(50_999))), "the clock is slow");
        assert!(!first.is_stuck_at(reading(0, Some(47_000))), "the clock was set back");
        assert!(reading(3, None).is_stuck_at(reading(3, None)));
        assert!(!reading(3, None).is_stuck_at(reading(4, None)));
    }
}
