//! Simulated true time, and the drifting clocks of clients and nodes.

/// True time, in nanoseconds since the start of the schedule.
pub type At = u64;

pub const MS: u64 = 1_000_000;

/// A monotonic clock with its own offset and rate.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    pub offset: u64,
    /// The rate error in parts per million. A positive value makes the clock fast.
    pub ppm: i64,
}

impl Clock {
    fn rate(self) -> u64 {
        (MILLION + self.ppm) as u64
    }

    pub fn local(self, at: At) -> u64 {
        self.offset + at * self.rate() / MILLION as u64
    }

    /// Returns the earliest true time at which the clock shows at least `local`.
    pub fn at(self, local: u64) -> At {
        (local.saturating_sub(self.offset) * MILLION as u64).div_ceil(self.rate())
    }
}

const MILLION: i64 = 1_000_000;

#[test]
fn at_returns_the_earliest_time_that_shows_the_local_value() {
    for ppm in [-100_000, -4_900, 0, 1, 4_900, 100_000] {
        let clock = Clock { offset: 77, ppm };
        for local in [77, 78, 1000, 123_456_789, 5_000_000_000] {
            let at = clock.at(local);
            assert!(clock.local(at) >= local);
            assert!(at == 0 || clock.local(at - 1) < local);
        }
    }
}
