//! The delay between attempts to acquire a contended lock.

use std::time::Duration;

/// The delay between attempts to acquire a lock that is held by another client.
///
/// The policy applies if the waiter cannot rely on [notifications](crate::Builder::tracking) from
/// the nodes. Delays are random, because clients that retry in step would keep splitting the nodes
/// between them so that none gets a quorum. A waiter may retry before its delay has elapsed, for
/// example if the lock expires or the request's deadline is near. A waiter in the wait queue polls
/// at least every 150 ms, because it would miss its turn otherwise.
///
/// The default is [`jittered`](Self::jittered) between 50 ms and 250 ms.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::RetryPolicy;
///
/// let slow = RetryPolicy::jittered(Duration::from_secs(1), Duration::from_secs(5));
/// assert_ne!(slow, RetryPolicy::default());
/// ```
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[doc(alias = "backoff")]
pub struct RetryPolicy {
    pub(crate) min: Duration,
    pub(crate) max: Duration,
    pub(crate) grows: bool,
}

impl RetryPolicy {
    /// Creates a policy that draws each delay uniformly between `min` and `max`.
    ///
    /// Choose bounds that differ by more than one round trip. `max` must be greater than zero and
    /// at most 1 h, and `min` must not exceed `max`. An invalid policy causes an error when a
    /// locker or a request uses it.
    pub const fn jittered(min: Duration, max: Duration) -> Self {
        Self { min, max, grows: false }
    }

    /// Creates a policy with exponential backoff and jitter, suitable for long waits.
    ///
    /// The first delay is drawn between `min` and `2 * min`. The upper bound then doubles after
    /// each attempt until it reaches `max`. `min` must be greater than zero, and the limits of
    /// [`jittered`](Self::jittered) also apply.
    #[doc(alias = "exponential")]
    pub const fn growing(min: Duration, max: Duration) -> Self {
        Self { min, max, grows: true }
    }

    /// Returns the upper bound of the delay after `attempts` failed attempts.
    pub(crate) fn max_delay(self, attempts: u32) -> Duration {
        match self.grows {
            true => self.min.saturating_mul(2_u32.saturating_pow(attempts)).min(self.max),
            false => self.max,
        }
    }

    /// Returns the policy if it is valid, or else an error message.
    pub(crate) fn parse(self) -> Result<Self, String> {
        let Self { min, max, grows } = self;
        let reason = if max.is_zero() {
            format!("the longest delay, {max:?}, would retry without a pause")
        } else if max > RETRY_MAX {
            format!("the longest delay, {max:?}, is out of range (at most 1 h)")
        } else if min > max {
            format!("the shortest delay, {min:?}, is longer than the longest, {max:?}")
        } else if grows && min.is_zero() {
            "an exponential backoff must start above 0ns".into()
        } else {
            return Ok(self);
        };
        Err(reason)
    }
}

impl Default for RetryPolicy {
    /// Returns a random delay of 50 ms to 250 ms, which is longer than a round trip but short
    /// enough for interactive use.
    fn default() -> Self {
        Self::jittered(Duration::from_millis(50), Duration::from_millis(250))
    }
}

/// Upper limit for a retry delay. A longer delay most likely has the wrong unit.
const RETRY_MAX: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_delay_doubles_up_to_the_limit() {
        let min = Duration::from_millis(50);
        let max = Duration::from_millis(300);
        let longest =
            |policy: RetryPolicy| [1, 2, 3, 4, 99].map(|n| policy.max_delay(n).as_millis());
        assert_eq!(longest(RetryPolicy::growing(min, max)), [100, 200, 300, 300, 300]);
        assert_eq!(longest(RetryPolicy::jittered(min, max)), [300; 5]);
        assert_eq!(RetryPolicy::growing(max, max).max_delay(1), max);
    }
}
