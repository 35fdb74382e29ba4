//! A point in time, as the driver's clock gives it.
//!
//! The clock counts time spent in suspend and never jumps; std's `Instant` stops in suspend on Linux
//! (rust-lang/rust#87906), which would let a lock look alive after its keys have expired.

use std::{fmt, time::Duration};

/// Nanoseconds of the driver's clock. Only differences mean anything.
#[derive(Clone, Copy, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Time {
    nanos: u64,
}

impl Time {
    /// A time of this clock.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self { nanos }
    }

    /// The number behind it.
    pub fn as_nanos(self) -> u64 {
        self.nanos
    }

    /// Saturates: 584 years are as good as never.
    pub fn after(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_add(nanos) }
    }

    /// Saturates at the clock's beginning.
    pub fn before(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_sub(nanos) }
    }

    /// How long after `earlier` this is; zero where it is not.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos.saturating_sub(earlier.nanos))
    }

    /// The deadline that a node gets in place of this one if nobody looked at the clock when it came, as what was
    /// sent may have left only now: as long from `now` as it is past, but not longer than `longest`.
    pub fn excused(self, now: Self, longest: Duration) -> Option<Self> {
        let late = now.since(self);
        (late > LATE).then(|| now.after(late.min(longest)))
    }
}

/// More than a thread that is awake takes to look at the clock.
const LATE: Duration = Duration::from_millis(5);

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Duration::from_nanos(self.nanos))
    }
}
