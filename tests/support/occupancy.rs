//! Checks that contending threads never hold a lock together.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

/// The number of threads that are using one exclusive lock.
#[derive(Default)]
pub struct Occupancy(AtomicUsize);

impl Occupancy {
    /// Counts the caller as a holder for `duration`. Panics if there is another one.
    #[track_caller]
    pub fn hold_for(&self, duration: Duration) {
        let others = self.0.fetch_add(1, SeqCst);
        thread::sleep(duration);
        self.0.fetch_sub(1, SeqCst);
        assert_eq!(others, 0, "other threads hold the lock");
    }

    /// Counts the caller as a holder just long enough for another thread to run.
    #[track_caller]
    pub fn hold(&self) {
        self.hold_for(Duration::from_micros(50));
    }
}
