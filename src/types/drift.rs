//! How far clocks may differ. What that takes from a ttl is for `ttl` to say.

use std::time::Duration;

/// How far the clocks of client and nodes may differ while a lock is held.
///
/// A lock's validity is shortened by this allowance: `ttl * ppm / 1_000_000 + constant`. The share covers
/// clocks that run at different speeds, the constant what does not grow with the ttl: servers expire keys to
/// the millisecond. The default, 10 000 ppm and 2 ms, is far above what a disciplined clock does. A smaller
/// allowance lengthens the validity and is safe only where the clocks are known to be that good.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use quorlock::Drift;
///
/// assert_eq!(Drift::default(), Drift::new(10_000, Duration::from_millis(2)));
/// ```
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Drift {
    pub(crate) ppm: u32,
    pub(crate) constant: Duration,
}

impl Drift {
    /// A share of the ttl, in parts per million, and a constant.
    ///
    /// Together they must be less than the locker's ttl, or connecting reports a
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
