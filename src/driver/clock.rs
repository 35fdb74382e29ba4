//! The one clock.

#[cfg(test)]
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::types::time::Time;

/// The time now, by a clock that never jumps and goes on while the machine is suspended, as the servers'
/// clocks do.
pub fn now() -> Time {
    let now = clock_gettime(CLOCK);
    let secs = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    let now = Time::from_nanos(secs.saturating_mul(1_000_000_000).saturating_add(nanos));
    #[cfg(test)]
    let now = now.after(Duration::from_secs(SUSPENDED_SECS.load(Ordering::SeqCst)));
    now
}

/// How long to sleep at a time for what is due after `time`. The system counts a sleep by a clock that
/// stands still while the machine is suspended: without a bound, whatever is due would come as late as the
/// rest of the sleep is long.
pub(crate) fn nap(time: Duration) -> Duration {
    time.min(Duration::from_secs(1))
}

/// The same for what is due at that time.
pub(crate) fn nap_until(due: Time) -> Duration {
    nap(due.since(now()))
}

#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCK: ClockId = ClockId::Boottime;

/// Counts suspended time on macOS; elsewhere the best there is.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const CLOCK: ClockId = ClockId::Monotonic;

/// For how long the tests in this process have it that the machine was suspended.
#[cfg(test)]
pub(crate) static SUSPENDED_SECS: AtomicU64 = AtomicU64::new(0);

#[cfg(test)]
mod tests {
    #[test]
    fn it_does_not_go_back() {
        let mut last = super::now();
        for _ in 0..1000 {
            let now = super::now();
            assert!(now >= last);
            last = now;
        }
    }
}
