//! How long a server has been the master, and how much of a quarantine that leaves.
//!
//! A locker that first meets a young server cannot tell a restart from a first start. By default
//! that server gets a *start-up quarantine*, which has a limit:
//!
//! - If other machines can use it, a network fault can keep a holder from writing its keys back, so
//!   the quarantine outlasts ordinary locks.
//! - If only this machine can, it only gives the holders time to reconnect and write back. That
//!   time counts from when the server accepts writes.

use std::time::Duration;

use super::restart::UPTIME_PRECISION;
use crate::{
    redlock::wire::{
        handshake::{Exposure, Identity},
        uptime::{Uptime, YOUTH},
    },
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
    /// Whether that limit shrinks once the server is known to accept writes.
    awaits_writes: bool,
}

impl Age {
    pub(crate) fn new(min: Duration, at: Time) -> Self {
        Self { min, at, padding: Duration::ZERO, limit: None, awaits_writes: false }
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
        now: Time,
    ) -> Option<Self> {
        let limit = match identity.exposure {
            Exposure::Local if identity.is_cluster_mode => LOCAL_LIMIT + CLUSTER_WRITE_DELAY,
            Exposure::Local => LOCAL_LIMIT,
            Exposure::Network | Exposure::LocalAfterRefusals { .. } => YOUTH,
        };
        let mut age = match identity.promotion_age {
            Some(age) => Self { limit: Some(limit), ..Self::new(age, now) },
            None => {
                let age = Self::of_marked_process(identity.uptime()?, marked, now);
                // The age counts from up to a second after the start.
                Self { limit: Some(limit - UPTIME_PRECISION), ..age }
            }
        };
        if let Exposure::LocalAfterRefusals { writable_for } = identity.exposure {
            age.awaits_writes = true;
            if let Some(writable_for) = writable_for {
                age.record_writable(now, writable_for);
            }
        }
        Some(age)
    }

    /// Returns the age of a process, or the time since it was `marked` if its `uptime` is false.
    fn of_marked_process(uptime: Uptime, marked: Option<Duration>, now: Time) -> Self {
        match marked {
            Some(marked) if marked > uptime.since_start_second() + UPTIME_PRECISION => {
                Self::new(marked, now)
            }
            _ => Self::of_process(uptime, now),
        }
    }

    /// Returns `true` if the time of the server's first write could shorten the quarantine.
    pub(super) fn awaits_writes(&self) -> bool {
        self.awaits_writes
    }

    /// Records that the server has accepted writes for the time `writable_for` before `now`.
    pub(crate) fn record_writable(&mut self, now: Time, writable_for: Duration) {
        if std::mem::take(&mut self.awaits_writes) {
            let end = self.at(now).saturating_add(LOCAL_LIMIT);
            self.limit = self.limit.min(Some(end.saturating_sub(writable_for + self.padding)));
        }
    }

    pub(super) fn is_at_startup(&self) -> bool {
        self.limit.is_some()
    }

    /// Returns `true` if a start-up quarantine is over at `now`, whatever the TTL.
    #[inline]
    pub(crate) fn is_past_limit(&self, now: Time) -> bool {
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

/// The longest start-up quarantine of a server that only this machine can use. At least half of it
/// remains for a holder, which tries to reconnect four times a second.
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
        let exposure = if is_local { Exposure::Local } else { Exposure::Network };
        let age = Age::at_startup(&Identity { exposure, ..identity.clone() }, None, now)?;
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
        let local = Identity { exposure: Exposure::Local, ..identity(400) };
        let age = Age::at_startup(&local, None, after_start(400)).unwrap();
        assert!(!age.is_past_limit(after_start(1999)));
        assert!(age.is_past_limit(after_start(2000)));
        assert!(!Age::new(Duration::ZERO, at(0)).is_past_limit(at(1000)));
    }

    #[test]
    fn local_limit_counts_from_the_first_write() {
        let end = |millis, writable_for| {
            let exposure = Exposure::LocalAfterRefusals { writable_for };
            let now = after_start(millis);
            let age = Age::at_startup(&Identity { exposure, ..identity(millis) }, None, now)?;
            Some(now.after(age.remaining(now, secs(10))?))
        };
        assert_eq!(end(400, Some(secs(0))), Some(after_start(2400)));
        assert_eq!(end(4000, None), Some(at(111)));
        assert_eq!(end(4000, Some(secs(0))), Some(at(106)));
        assert_eq!(end(5000, Some(secs(1))), Some(at(106)));
        assert_eq!(end(6000, Some(secs(2))), None);
        assert_eq!(end(10_000, Some(secs(0))), Some(at(111)));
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
            let age = Age::at_startup(&identity(0), Some(secs(marked)), at(100));
            age.unwrap().remaining(at(100), secs(10))
        };
        assert_eq!(
            [0, 1, 4, 10].map(remaining),
            [Some(secs(11)), Some(secs(11)), Some(secs(6)), None]
        );
    }

    #[test]
    fn server_without_uptime_is_exempt() {
        assert_eq!(end(&Identity::default(), false, at(100), secs(10)), None);
    }
}
