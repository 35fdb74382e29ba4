//! Derives the default node timeout from the TTL and the measured round-trip time.

use std::time::Duration;

/// Returns the default node timeout for nearby nodes.
///
/// With one twentieth of the TTL, a wait for dead nodes costs only about 5% of the validity. The
/// 5 ms minimum keeps one late wake-up from failing a healthy node, and 50 ms is ample within one
/// data centre.
pub(crate) fn default_node_timeout(ttl: Duration) -> Duration {
    (ttl / 20).clamp(Duration::from_millis(5), NEARBY_TIMEOUT_MAX)
}

/// The default node timeout for nearby nodes and a TTL of a second or more.
pub(crate) const NEARBY_TIMEOUT_MAX: Duration = Duration::from_millis(50);

/// Returns how long an operation waits by default if too few nodes have replied for a quorum.
///
/// The node timeout is short so that a dead minority costs little. If the quorum itself is late,
/// giving up only turns a delay into an error. A short lock therefore waits for half its TTL, up to
/// the 500 ms that the default TTL gets.
pub(crate) fn stall_timeout(ttl: Duration) -> Duration {
    let shortest = (ttl / 2).min(Duration::from_millis(500));
    (ttl / 20).clamp(shortest, Duration::from_secs(1))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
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
}
