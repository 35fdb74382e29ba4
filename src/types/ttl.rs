//! TTLs and validity. This is the only module that applies the drift allowance to a TTL.
//!
//! `validity = ttl - elapsed - drift`, computed in whole nanoseconds and rounded down. A fast
//! server clock or a slow local clock breaks safety, whereas the opposite errors only cost time
//! (Gray & Cheriton, "Leases", SOSP 1989). The servers' own rounding can only lengthen a key's
//! life.

use std::{fmt, num::NonZeroU64, ops::RangeInclusive, time::Duration};

use super::{drift::Drift, time::Time};
use crate::error::InvalidRequest;

/// The time to live of a lock's keys, in whole milliseconds.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub struct Ttl {
    /// The offset keeps an `Option<Ttl>`, which every held lock has two of, in one word.
    millis_plus_one: NonZeroU64,
}

impl Default for Ttl {
    fn default() -> Self {
        Self::ZERO
    }
}

impl fmt::Debug for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ttl").field("millis", &self.millis()).finish()
    }
}

impl Ttl {
    /// The lower bound of all TTLs, which no lock has.
    pub const ZERO: Self = Self::from_millis(0);

    /// The allowed range of a TTL. With a shorter TTL, the drift allowance and the network round
    /// trip leave no time for work. With a longer one, a crashed holder would block the resource
    /// for impractically long. (Servers would accept 31,700 years.)
    pub(crate) const RANGE: RangeInclusive<Duration> =
        Duration::from_millis(10)..=Duration::from_hours(24);

    /// Validates `ttl` and rounds it down to whole milliseconds. It must be in the allowed range
    /// and exceed the drift allowance.
    pub fn parse(ttl: Duration, drift: Drift) -> Result<Self, InvalidRequest> {
        let parsed = Self::whole_millis(ttl);
        if Self::RANGE.contains(&ttl) && allowance(parsed, drift) < parsed.duration() {
            Ok(parsed)
        } else {
            Err(InvalidRequest::Ttl(ttl))
        }
    }

    /// Returns `time` rounded up to whole milliseconds, without checking the range.
    pub fn round_up(time: Duration) -> Self {
        let fraction = time.subsec_nanos().div_ceil(1_000_000);
        Self::from_millis(time.as_secs().saturating_mul(1000).saturating_add(fraction.into()))
    }

    /// Returns about the shortest TTL, up to this one, whose validity is at least `validity`.
    pub fn covering(self, validity: Duration, drift: Drift) -> Self {
        Self::round_up(validity.saturating_add(allowance(self, drift))).min(self)
    }

    /// Returns the TTL in milliseconds, as sent to the nodes.
    pub fn millis(self) -> u64 {
        self.millis_plus_one.get() - 1
    }

    /// Returns the TTL as a `Duration`.
    pub fn duration(self) -> Duration {
        Duration::from_millis(self.millis())
    }

    /// Returns this TTL limited to `limit`, or `None` if the result is outside the allowed range.
    pub fn capped_at(self, limit: Duration) -> Option<Self> {
        let capped = Self::whole_millis(limit.min(self.duration()));
        Self::RANGE.contains(&capped.duration()).then_some(capped)
    }

    /// Returns the TTL minus the drift allowance, which is the validity before any time has
    /// elapsed.
    pub fn validity(self, drift: Drift) -> Duration {
        self.duration().saturating_sub(allowance(self, drift))
    }

    const fn from_millis(millis: u64) -> Self {
        Self { millis_plus_one: NonZeroU64::MIN.saturating_add(millis) }
    }

    /// Returns `duration` rounded down to whole milliseconds, without checking the range.
    fn whole_millis(duration: Duration) -> Self {
        Self::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The default TTL of the library and the command. It is one value, because a client's quarantine
/// must outlast the locks of the others. It covers an outage of a few seconds and the stop time,
/// and is a tolerable wait after a crash.
pub(crate) const DEFAULT_TTL: Duration = Duration::from_secs(15);

/// Returns the time at which a lock's validity ends. `started` must be read before the first byte
/// of the attempt is sent.
pub fn valid_until(started: Time, ttl: Ttl, drift: Drift) -> Time {
    started.after(ttl.validity(drift))
}

/// Returns the TTL plus the drift allowance. After this time, a lock has expired on every node,
/// even on one whose clock is slow by as much as the allowance.
pub fn max_lifetime(ttl: Ttl, drift: Drift) -> Duration {
    ttl.duration().saturating_add(allowance(ttl, drift))
}

/// Returns `true` if `ttl`, without rounding to whole milliseconds, exceeds its drift allowance.
pub(crate) fn exceeds_drift(ttl: Duration, drift: Drift) -> bool {
    let whole = Ttl::whole_millis(ttl);
    let rest = ttl.saturating_sub(whole.duration());
    allowance(whole, drift).saturating_add(rest.saturating_mul(drift.ppm) / 1_000_000) < ttl
}

/// Returns the drift allowance for `ttl`. No rounding is needed: milliseconds multiplied by parts
/// per million give whole nanoseconds.
fn allowance(ttl: Ttl, drift: Drift) -> Duration {
    let nanos = ttl.millis().saturating_mul(u64::from(drift.ppm));
    Duration::from_nanos(nanos).saturating_add(drift.constant)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn default_validity_is_ttl_minus_one_percent_and_two_ms() {
        let ttl = Ttl::parse(ms(10_000), Drift::default()).unwrap();
        let started = Time::from_nanos(7);
        assert_eq!(valid_until(started, ttl, Drift::default()).since(started), ms(9_898));
    }

    #[test]
    fn drift_is_exact() {
        let share = |ttl, ppm| allowance(Ttl::whole_millis(ttl), Drift::new(ppm, Duration::ZERO));
        assert_eq!(share(ms(11), 1), Duration::from_nanos(11));
        assert_eq!(share(ms(10), 333_333), Duration::from_nanos(3_333_330));
    }

    #[test]
    fn max_lifetime_is_ttl_plus_drift() {
        let ttl = Ttl::parse(ms(10_000), Drift::default()).unwrap();
        assert_eq!(max_lifetime(ttl, Drift::default()), ms(10_102));
    }

    #[test]
    fn capped_ttl_is_in_range_or_none() {
        let ttl = Ttl::parse(ms(100), Drift::default()).unwrap();
        for (time, cut) in [(200, Some(100)), (50, Some(50)), (10, Some(10)), (9, None)] {
            assert_eq!(ttl.capped_at(ms(time)).map(Ttl::millis), cut, "{time}");
        }
    }

    #[test]
    fn round_up_covers_fractions_of_a_millisecond() {
        for (nanos, millis) in [(0, 0), (1, 1), (1_000_000, 1), (1_000_001, 2)] {
            assert_eq!(Ttl::round_up(Duration::from_nanos(nanos)).millis(), millis, "{nanos}");
        }
    }

    #[test]
    fn ttl_bounds() {
        let day = ms(24 * 60 * 60 * 1000);
        for (ttl, fits) in [
            (Duration::ZERO, false),
            (ms(9), false),
            (Duration::from_nanos(9_999_999), false),
            (ms(10), true),
            (Duration::from_micros(10_999), true),
            (day, true),
            (day + Duration::from_nanos(1), false),
            (day + ms(1), false),
            (Duration::MAX, false),
        ] {
            assert_eq!(Ttl::parse(ttl, Drift::default()).is_ok(), fits, "{ttl:?}");
        }
    }

    #[test]
    fn a_ttl_must_exceed_the_drift() {
        assert!(Ttl::parse(ms(50), Drift::new(0, ms(50))).is_err());
        assert!(Ttl::parse(ms(51), Drift::new(0, ms(50))).is_ok());
        assert!(Ttl::parse(ms(50), Drift::new(1_000_000, Duration::ZERO)).is_err());
    }

    #[test]
    fn a_ttl_exceeds_the_drift_by_as_little_as_a_nanosecond() {
        // The proportional drift is 10% of 50.5 ms, which leaves 45.45 ms.
        let ttl = Duration::from_micros(50_500);
        let left = Duration::from_micros(45_450);
        assert!(!exceeds_drift(ttl, Drift::new(100_000, left)));
        assert!(exceeds_drift(ttl, Drift::new(100_000, left - Duration::from_nanos(1))));
    }

    #[test]
    fn parse_rounds_down_to_whole_milliseconds() {
        let ttl = Ttl::parse(Duration::from_micros(10_999), Drift::default()).unwrap();
        assert_eq!(ttl.millis(), 10);
    }
}
