//! Derives the default node timeout from the TTL and the measured round-trip time.

use std::time::Duration;

use super::Time;

/// Returns the default node timeout for nearby nodes.
///
/// With one twentieth of the TTL, a wait for dead nodes costs only about 5% of the validity. The
/// 5 ms minimum keeps one late wake-up from failing a healthy node, and 50 ms is ample within one
/// data centre.
pub(crate) fn default_node_timeout(ttl: Duration) -> Duration {
    (ttl / 20).clamp(Duration::from_millis(5), Duration::from_millis(50))
}

/// Raises `timeout` to suit nodes that are `distance` away, but not above a fifth of `ttl`.
///
/// Three round trips allow for jitter and for one resend, as after `NOSCRIPT` or a redirection. The
/// limit leaves most of the validity even if both rounds of an attempt wait for a dead node.
#[inline]
pub(crate) fn widen(timeout: Duration, distance: Duration, ttl: Duration) -> Duration {
    let needed = distance.saturating_mul(3);
    if needed <= timeout { timeout } else { needed.min(ttl / 5).max(timeout) }
}

/// The distance to a server, measured as the shortest recent round trip.
///
/// A minimum ignores pauses and queueing, which must not make a nearby server look distant. It
/// expires after [`MINIMUM_LIFETIME`], so that a change to a longer route is noticed. Even then it
/// takes two long round trips in a row to raise the estimate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Distance {
    shortest: Duration,
    expires_at: Time,
    previous: Option<Duration>,
}

impl Distance {
    /// Creates an estimate from a measurement that was made elsewhere.
    pub(crate) fn fixed(shortest: Duration) -> Self {
        Self { shortest, ..Self::default() }
    }

    /// Records a round trip that ended at `now`. Returns `true` if it is the new estimate.
    #[inline]
    pub(crate) fn record(&mut self, now: Time, round_trip: Duration) -> bool {
        let shortest =
            self.previous.replace(round_trip).map_or(round_trip, |it| it.min(round_trip));
        let is_new = round_trip < self.shortest || now >= self.expires_at;
        if is_new {
            self.shortest = shortest;
        }
        // If the previous round trip has overruled this one, the next may still raise the estimate.
        if is_new && round_trip <= shortest.saturating_mul(2) {
            self.expires_at = now.after(MINIMUM_LIFETIME);
        }
        is_new
    }

    /// Records that a round trip took at least `elapsed`. This stands in for the estimate until a
    /// whole round trip has been measured.
    pub(crate) fn record_lower_bound(&mut self, elapsed: Duration) {
        if self.previous.is_none() {
            self.shortest = self.shortest.max(elapsed);
        }
    }

    /// Returns the estimate, which is zero before the first round trip.
    pub(crate) fn get(self) -> Duration {
        self.shortest
    }
}

/// Longer than the default connect timeout, after which a silent connection is closed anyway.
const MINIMUM_LIFETIME: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn at(secs: u64) -> Time {
        Time::from_nanos(0).after(Duration::from_secs(secs))
    }

    #[test]
    fn timeout_is_three_round_trips_between_the_base_and_a_fifth_of_the_ttl() {
        for (ttl, distance, expected) in [
            (10_000, 0, 50),
            (10_000, 16, 50),
            (10_000, 17, 51),
            (10_000, 150, 450),
            (10_000, 900, 2000),
            (1000, 150, 200),
            (10, 150, 5),
        ] {
            let timeout = widen(default_node_timeout(ms(ttl)), ms(distance), ms(ttl));
            assert_eq!(timeout, ms(expected), "ttl {ttl} ms, distance {distance} ms");
        }
    }

    #[test]
    fn distance_ignores_a_pause_and_follows_a_longer_route() {
        let mut distance = Distance::default();
        for (now, sample, expected) in [
            (1, 9, 9),
            (1, 2, 2),
            (2, 800, 2),
            (2, 2, 2),
            (9, 800, 2),
            (9, 2, 2),
            (12, 150, 2),
            (12, 160, 150),
            (13, 2, 2),
        ] {
            distance.record(at(now), ms(sample));
            assert_eq!(distance.get(), ms(expected), "at {now} s");
        }
    }
}
