//! The monotonic clock used for all validity and timeout calculations.

#[cfg(test)]
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::system;
use crate::types::Time;

/// Returns the current time. The clock is monotonic and, on Linux, macOS and Windows, keeps
/// counting while the machine is suspended, as the servers' clocks do.
pub fn now() -> Time {
    let now = system::now();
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
