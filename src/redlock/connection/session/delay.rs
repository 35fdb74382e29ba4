//! Measures by how much a node's replies are later than its distance explains.

use std::time::Duration;

use super::Session;
use crate::types::Time;

/// The lowest distance at which waiters have found the node. The connection's own estimate rises to
/// the length of the node's backlog within seconds, and would then hide it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LowestDistance {
    distance: Duration,
    expires_at: Time,
}

impl Session {
    /// Returns how long a reply takes at `now`, including the time in the node's backlog.
    pub fn current_round_trip(&self, now: Time) -> Duration {
        self.connection.timer().current(now)
    }

    /// Returns by how much a reply at `now` takes longer than twice the node's distance. A
    /// cluster is late while one master is, however promptly the others reply.
    pub fn reply_delay(&self, now: Time) -> Duration {
        self.beyond_distance(self.current_round_trip(now)).max(self.postponed_for(now))
    }

    /// Returns the [delay](Self::reply_delay) that two round trips in a row have had. The second
    /// may still be in progress, because a backlog can double before it ends.
    pub fn sustained_delay(&self, now: Time) -> Duration {
        let latest = self.connection.timer().latest().unwrap_or_default();
        self.beyond_distance(self.current_round_trip(now).min(latest))
    }

    fn beyond_distance(&self, round_trip: Duration) -> Duration {
        let mut distance = self.distance();
        if let Some(lowest) = self.current.lowest_distance {
            distance = distance.min(lowest.distance);
        }
        round_trip.saturating_sub(distance * 2)
    }

    /// Keeps the present distance for [`reply_delay`](Self::reply_delay), unless a lower one is
    /// kept.
    pub fn remember_distance(&mut self, now: Time) {
        let distance = self.distance();
        let lowest = self.current.lowest_distance;
        let knows_lower = lowest.is_some_and(|it| it.distance < distance && now < it.expires_at);
        // A distance of zero has not been measured yet.
        if !knows_lower && !distance.is_zero() {
            let expires_at = now.after(LOWEST_LIFETIME);
            self.current.lowest_distance = Some(LowestDistance { distance, expires_at });
        }
    }

    /// Measures the round trip of the latest command, unless an earlier one is being timed. A
    /// locker that only waits would otherwise not learn how busy the node is.
    pub(super) fn time_latest(&mut self, now: Time) {
        let end = self.connection.position();
        self.connection.timer_mut().start(now, end);
    }
}

/// How long a session keeps its lowest distance (shortest round trip) as the baseline for late
/// replies, before a higher one may replace it.
///
/// A locker detects an overload only after a waiter has timed out, so the baseline must last for
/// several default timeouts. The drawback is that if the connection's network route becomes slower,
/// the node seems overloaded for this long.
const LOWEST_LIFETIME: Duration = Duration::from_secs(60);
