//! How long a server has been the master, and how much of a quarantine that leaves.
//!
//! A locker that first meets a young server cannot tell a restart from a first start. By default
//! that server gets a *start-up quarantine*, which has a limit:
//!
//! - On another machine, a network fault can keep a holder from writing its keys back, so the
//!   quarantine outlasts ordinary locks.
//! - On this machine, it only gives the holders time to reconnect and write back.

use std::time::Duration;

use super::restart::UPTIME_PRECISION;
use crate::{
    redlock::wire::{handshake::Identity, uptime::Uptime},
    types::Time,
};

/// A lower bound on the time since a server started or became the master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Age {
    /// The bound, and when it was measured.
    pub(super) min: Duration,
    at: Time,
    /// The rest of the second of the server's start, if it was measured in that second. Later
    /// clients count from the end of that second, so they find the quarantine over too.
    ///
    /// It includes the lag of a new server's uptime. A short-lived client is then also still there
    /// for the reading that exposes a false uptime.
    padding: Duration,
    /// The limit of a start-up quarantine.
    limit: Option<Duration>,
}

impl Age {
    pub(crate) fn new(min: Duration, at: Time) -> Self {
        Self { min, at, padding: Duration::ZERO, limit: None }
    }

    /// Returns the age of a server that has reported `uptime` at `now`.
    pub(crate) fn of_process(uptime: Uptime, now: Time) -> Self {
        let elapsed = uptime.since_start_second();
        let min = elapsed.saturating_sub(UPTIME_PRECISION);
        let lag = if min.is_zero() { uptime.lag() } else { Duration::ZERO };
        Self { padding: UPTIME_PRECISION.saturating_sub(elapsed) + lag, ..Self::new(min, now) }
    }

    /// Returns the age that a handshake shows, if any.
    pub(super) fn reported_by(identity: &Identity, now: Time) -> Option<Self> {
        let successor = identity.marker.as_ref().filter(|marker| marker.is_successor);
        match successor.map(|marker| marker.age).or(identity.promotion_age) {
            Some(age) => Some(Self::new(age, now)),
            None => Some(Self::of_process(identity.uptime()?, now)),
        }
    }

    /// Returns the age for the start-up quarantine of a server, if it needs one. `marked` is the
    /// time since a client first met it, if its node has a failover marker.
    pub(crate) fn at_startup(
        identity: &Identity,
        marked: Option<Duration>,
        is_local: bool,
        now: Time,
    ) -> Option<Self> {
        if identity.is_for_tests {
            return None;
        }
        let limit = match is_local {
            true if identity.is_cluster_mode => LOCAL_LIMIT + CLUSTER_WRITE_DELAY,
            true => LOCAL_LIMIT,
            false => REMOTE_LIMIT,
        };
        if let Some(age) = identity.promotion_age {
            return Some(Self { limit: Some(limit), ..Self::new(age, now) });
        }
        let uptime = identity.uptime()?;
        let age = match marked {
            // The uptime is false.
            Some(marked) if marked > uptime.since_start_second() + UPTIME_PRECISION => {
                Self::new(marked, now)
            }
            _ => Self::of_process(uptime, now),
        };
        // The age counts from up to a second after the start.
        Some(Self { limit: Some(limit - UPTIME_PRECISION), ..age })
    }

    pub(super) fn is_at_startup(&self) -> bool {
        self.limit.is_some()
    }

    /// Returns `true` if a start-up quarantine is over at `now`, whatever the TTL.
    #[inline]
    pub(super) fn is_past_limit(&self, now: Time) -> bool {
        self.limit.is_some_and(|limit| self.at(now) >= limit + self.padding)
    }

    /// Returns the bound at the time `now`.
    #[inline]
    pub(crate) fn at(&self, now: Time) -> Duration {
        self.min.saturating_add(now.since(self.at))
    }

    /// Returns the time left of a quarantine that must outlast locks that live for `longest`.
    pub(super) fn remaining(&self, now: Time, longest: Duration) -> Option<Duration> {
        let length = longest.min(self.limit.unwrap_or(Duration::MAX)).saturating_add(self.padding);
        length.checked_sub(self.at(now)).filter(|left| !left.is_zero())
    }
}

/// The longest start-up quarantine on another machine, so that a long TTL does not block a new
/// server for long.
pub(crate) const REMOTE_LIMIT: Duration = Duration::from_secs(30);

/// The longest start-up quarantine on this machine. At least half of it remains for a holder, which
/// tries to reconnect four times a second.
const LOCAL_LIMIT: Duration = Duration::from_secs(2);

/// The time after its start for which a cluster's master rejects all writes, including write-backs.
const CLUSTER_WRITE_DELAY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::rules::test_time::{at, secs};

    /// Returns the time `millis` after the start of second 100, in which the server has started.
    fn after_start(millis: u64) -> Time {
        at(100).after(Duration::from_millis(millis))
    }

    /// Returns what that server reports at that time.
    fn identity(millis: u64) -> Identity {
        let clock_micros = Some((100_000 + millis) * 1000);
        Identity { uptime_secs: Some(millis / 1000), clock_micros, ..Identity::default() }
    }

    /// Returns the end of the start-up quarantine for a client that reads `identity` at `now`.
    fn end(identity: &Identity, is_local: bool, now: Time, ttl: Duration) -> Option<Time> {
        let age = Age::at_startup(identity, None, is_local, now)?;
        Some(now.after(age.remaining(now, ttl)?))
    }

    #[test]
    fn all_clients_see_one_end_within_the_limit() {
        for millis in [0, 400, 999, 1000, 1999] {
            let now = after_start(millis);
            let plain = identity(millis);
            let master = Identity { is_cluster_mode: true, ..identity(millis) };
            assert_eq!(end(&plain, true, now, secs(10)), Some(at(102)));
            assert_eq!(end(&master, true, now, secs(10)), Some(at(104)));
            assert_eq!(end(&plain, false, now, secs(10)), Some(at(111)));
            assert_eq!(end(&plain, false, now, secs(600)), Some(at(130)));
        }
        assert_eq!(end(&identity(2000), true, at(102), secs(10)), None);
    }

    #[test]
    fn limit_is_passed_when_no_time_remains() {
        let age = Age::at_startup(&identity(400), None, true, after_start(400)).unwrap();
        assert!(!age.is_past_limit(after_start(1999)));
        assert!(age.is_past_limit(after_start(2000)));
        assert!(!Age::new(Duration::ZERO, at(0)).is_past_limit(at(1000)));
    }

    #[test]
    fn uptime_without_a_clock_is_rounded_down() {
        let identity = Identity { clock_micros: None, ..identity(3500) };
        assert_eq!(Age::reported_by(&identity, at(0)).unwrap().at(at(0)), secs(2));
    }

    #[test]
    fn quarantine_of_whole_seconds_without_a_clock_is_over_for_the_next_client() {
        let lag = 100;
        let reading = |millis| Identity { clock_micros: None, ..identity(millis) };
        for is_local in [true, false] {
            for millis in [0, 400, 999, 1000, 1999] {
                let first = end(&reading(millis), is_local, after_start(millis), secs(10)).unwrap();
                let elapsed = u64::try_from(first.since(at(100)).as_millis()).unwrap();
                assert_eq!(end(&reading(elapsed - lag), is_local, first, secs(10)), None);
            }
        }
    }

    #[test]
    fn promotion_counts_instead_of_the_start() {
        let promoted = Identity { promotion_age: Some(secs(1)), ..identity(900_000) };
        assert_eq!(end(&promoted, true, at(1000), secs(10)), Some(at(1001)));
        assert_eq!(end(&promoted, false, at(1000), secs(600)), Some(at(1029)));
    }

    #[test]
    fn older_marker_overrules_the_uptime() {
        let remaining = |marked| {
            let age = Age::at_startup(&identity(0), Some(secs(marked)), false, at(100));
            age.unwrap().remaining(at(100), secs(10))
        };
        assert_eq!(
            [0, 1, 4, 10].map(remaining),
            [Some(secs(11)), Some(secs(11)), Some(secs(6)), None]
        );
    }

    #[test]
    fn test_server_and_server_without_uptime_are_exempt() {
        let for_tests = Identity { is_for_tests: true, ..identity(0) };
        assert_eq!(end(&for_tests, false, at(100), secs(10)), None);
        assert_eq!(end(&Identity::default(), false, at(100), secs(10)), None);
    }
}
