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
    /// clients count from the end of that second, so a quarantine ends for all of them at once.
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
        let age = Self::new(elapsed.saturating_sub(UPTIME_PRECISION), now);
        match uptime.clock_micros {
            Some(_) => Self { padding: UPTIME_PRECISION.saturating_sub(elapsed), ..age },
            None => age,
        }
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
const REMOTE_LIMIT: Duration = Duration::from_secs(30);

/// The longest start-up quarantine on this machine. At least half of it remains for a holder, which
/// tries to reconnect four times a second.
const LOCAL_LIMIT: Duration = Duration::from_secs(2);

/// The time after its start for which a cluster's master rejects all writes, including write-backs.
const CLUSTER_WRITE_DELAY: Duration = Duration::from_secs(2);
