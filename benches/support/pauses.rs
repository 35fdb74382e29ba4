//! Random pauses between a caller's requests.

use std::time::Duration;

use quorlock::testing::random::Random;

/// Draws an exponentially distributed time.
pub fn exponential(mean: Duration, random: &mut Random) -> Duration {
    const STEPS: u64 = 1 << 53;
    mean.mul_f64((STEPS as f64 / random.between(1, STEPS) as f64).ln())
}
