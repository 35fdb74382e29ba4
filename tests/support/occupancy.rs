//! Checks that contending threads never exceed a lock's number of holders.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

/// The number of threads that are using one lock.
pub struct Occupancy {
    limit: usize,
    holders: AtomicUsize,
}

impl Occupancy {
    /// Creates the count for a lock that admits `limit` holders.
    pub const fn new(limit: usize) -> Self {
        Self { limit, holders: AtomicUsize::new(0) }
    }

    /// Counts the caller as a holder for `duration`. Panics if that exceeds the limit.
    #[track_caller]
    pub fn hold_for(&self, duration: Duration) {
        let holders = self.holders.fetch_add(1, SeqCst) + 1;
        thread::sleep(duration);
        self.holders.fetch_sub(1, SeqCst);
        assert!(holders <= self.limit, "{holders} holders exceed the limit of {}", self.limit);
    }

    /// Counts the caller as a holder just long enough for another thread to run.
    #[track_caller]
    pub fn hold(&self) {
        self.hold_for(Duration::from_micros(50));
    }
}
