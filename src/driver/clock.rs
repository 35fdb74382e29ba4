//! The monotonic clock used for all validity and timeout calculations.

#[cfg(test)]
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::types::Time;

/// Returns the current time. The clock is monotonic and, on Linux and macOS, keeps counting while
/// the machine is suspended, as the servers' clocks do.
pub fn now() -> Time {
    let now = clock_gettime(CLOCK);
    // The clock starts near zero, so this cannot overflow for centuries.
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    let now = Time::from_nanos(now.tv_sec.unsigned_abs() * 1_000_000_000 + nanos);
    #[cfg(test)]
    let now = now.after(Duration::from_secs(SUSPENDED_SECS.load(Ordering::SeqCst)));
    now
}

/// Limits a sleep to one second.
///
/// The operating system does not count suspended time towards a sleep. Without a limit, a deadline
/// that passes during a suspend would be noticed only after the rest of the sleep.
pub(crate) fn nap(time: Duration) -> Duration {
    time.min(Duration::from_secs(1))
}

/// Returns how long to sleep for a deadline: the time until `due`, but at most one second.
pub(crate) fn nap_until(due: Time) -> Duration {
    nap(due.since(now()))
}

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;

/// The clock for systems other than Linux and Android. On macOS it keeps counting while the machine
/// is suspended. The other systems offer no better clock.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Simulated suspend time, which unit tests add to the clock of the whole process.
#[cfg(test)]
pub(crate) static SUSPENDED_SECS: AtomicU64 = AtomicU64::new(0);

#[cfg(test)]
mod tests {
    #[test]
    fn clock_is_monotonic() {
        let mut last = super::now();
        for _ in 0..1000 {
            let now = super::now();
            assert!(now >= last);
            last = now;
        }
    }
}
