//! The handle through which another thread moves the watchdog's deadline.
//!
//! The thread that follows the job can spend long in a scan of the processes, and must not get a
//! healthy job killed by that.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::watchdog::Watchdog;

/// The watchdog of a job, if it could be started.
#[derive(Clone, Debug)]
pub(crate) struct Deadline(Arc<Mutex<Option<Watchdog>>>);

impl Deadline {
    pub(super) fn new(watchdog: Option<Watchdog>) -> Self {
        Self(Arc::new(Mutex::new(watchdog)))
    }

    pub(super) fn watchdog(&self) -> MutexGuard<'_, Option<Watchdog>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the job run until at least `deadline`, unless the previous one has passed.
    pub(crate) fn postpone(&self, deadline: Instant) {
        if let Some(watchdog) = &mut *self.watchdog() {
            watchdog.postpone(deadline);
        }
    }

    /// Returns the time until the watchdog kills the job, or `None` if it never does.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        let deadline = self.watchdog().as_ref()?.deadline()?;
        Some(deadline.saturating_duration_since(Instant::now()))
    }

    /// Returns `true` if the watchdog has been due to kill the job.
    pub(crate) fn has_passed(&self) -> bool {
        self.remaining() == Some(Duration::ZERO)
    }
}
