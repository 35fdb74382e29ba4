//! Timestamps from the driver's clock.
//!
//! That clock is monotonic and keeps running while the machine is suspended. `std::time::Instant`
//! stops during a suspend on Linux (rust-lang/rust#87906), which would make a lock appear valid
//! after its keys have expired.

use std::{fmt, time::Duration};

/// A timestamp in nanoseconds, from a monotonic clock. On Linux and macOS, that clock keeps running
/// during a suspend. Only differences between timestamps are meaningful.
#[derive(Clone, Copy, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Time {
    nanos: u64,
}

impl Time {
    /// The latest timestamp, 584 years after the clock's origin. A deadline there never passes.
    pub const NEVER: Self = Self { nanos: u64::MAX };

    /// Creates a timestamp from nanoseconds since the clock's origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self { nanos }
    }

    /// Returns the nanoseconds since the clock's origin.
    pub fn as_nanos(self) -> u64 {
        self.nanos
    }

    /// Returns the time `duration` later. Saturates at [`NEVER`](Self::NEVER).
    pub fn after(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_add(nanos) }
    }

    /// Returns the time `duration` earlier. Saturates at the clock's origin.
    pub fn before(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self { nanos: self.nanos.saturating_sub(nanos) }
    }

    /// Returns the time from `earlier` to `self`, or zero if `earlier` is the later one.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos_since(earlier))
    }

    /// Returns the same time as [`since`](Self::since), in nanoseconds.
    pub fn nanos_since(self, earlier: Self) -> u64 {
        self.nanos.saturating_sub(earlier.nanos)
    }

    /// Returns the earlier of two optional deadlines.
    pub fn earliest(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        match (first, second) {
            (Some(first), Some(second)) => Some(first.min(second)),
            _ => first.or(second),
        }
    }

    /// Extends a reply deadline, `self`, that the event loop noticed late. Returns the new deadline
    /// if `now` is more than `LATENESS_TOLERANCE` past `self`, and `None` otherwise.
    ///
    /// Such a late check suggests that this process was stalled. Its commands may have been sent
    /// only just now, so the node is not at fault. The new deadline is `now` plus either the
    /// lateness or `longest`, whichever is shorter.
    pub fn grace_deadline(self, now: Self, longest: Duration) -> Option<Self> {
        let late = now.since(self);
        (late > LATENESS_TOLERANCE).then(|| now.after(late.min(longest)))
    }
}

/// The longest normal delay in noticing that a deadline has passed. After a longer delay, this
/// process is assumed to have stalled.
const LATENESS_TOLERANCE: Duration = Duration::from_millis(5);

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Duration::from_nanos(self.nanos))
    }
}
