//! The clock drift allowance. The `ttl` module applies it to a lock's TTL.

use std::time::Duration;

/// The allowance for clock drift between the client and the nodes while a lock is held.
///
/// A lock's validity is reduced by `ttl * ppm / 1_000_000 + constant`. The proportional part covers
/// clocks that run at different rates. The constant covers errors that do not grow with the TTL,
/// such as the millisecond resolution of key expiry.
///
/// The default of 10,000 ppm (1%) plus 2 ms is far above the drift of a synchronized clock. A
/// smaller allowance gives a longer validity, but is safe only if you know that the clocks are that
/// accurate.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::Drift;
///
/// assert_eq!(Drift::default(), Drift::new(10_000, Duration::from_millis(2)));
/// ```
#[doc(alias("clock_drift", "drift_factor", "skew"))]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Drift {
    pub(crate) ppm: u32,
    pub(crate) constant: Duration,
}

impl Drift {
    /// Creates an allowance of `ppm` parts per million of the TTL, plus `constant`.
    ///
    /// The total must be less than the locker's TTL. Otherwise, connecting fails with a
    /// [`ConfigError`](crate::ConfigError).
    pub const fn new(ppm: u32, constant: Duration) -> Self {
        Self { ppm, constant }
    }
}

impl Default for Drift {
    fn default() -> Self {
        Self::new(10_000, Duration::from_millis(2))
    }
}
