//! The [`LocalLocker`] methods that ask whether a resource is locked, and by whom.

use std::time::Duration;

use super::LocalLocker;
use crate::{
    error::AcquireError,
    io::driver::clock,
    redlock::engine::{Event, Occupancy, Topic},
    types::Holder,
};

impl LocalLocker {
    /// Returns `true` unless `resource` is free. The answer is advisory.
    /// See [`Locker::is_locked`](crate::Locker::is_locked).
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn is_locked(&self, resource: impl AsRef<[u8]>) -> Result<bool, AcquireError> {
        Ok(self.ask(resource.as_ref(), Topic::Verdict)?.is_locked)
    }

    /// Returns the holders of `resource` that a quorum of nodes lists. The answer is advisory.
    /// See [`Locker::confirmed_holders`](crate::Locker::confirmed_holders).
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn confirmed_holders(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<Holder>, AcquireError> {
        Ok(self.ask(resource.as_ref(), Topic::Holders)?.holders)
    }

    /// Waits until `resource` is free, without taking the lock.
    /// See [`Locker::wait_until_free`](crate::Locker::wait_until_free).
    ///
    /// # Errors
    ///
    /// Returns the same errors as for a `Locker`.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as for a `Locker`.
    pub fn wait_until_free(
        &self,
        resource: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<(), AcquireError> {
        self.ask(resource.as_ref(), Topic::Release { timeout }).map(drop)
    }

    fn ask(&self, resource: &[u8], topic: Topic) -> Result<Occupancy, AcquireError> {
        let question = self.lock(resource).question(&self.shared.config, topic);
        let question = question.map_err(AcquireError::InvalidRequest)?;
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_inherited() {
            return Err(AcquireError::Closed);
        }
        driver.resume();
        driver.engine().inquiring().ask(clock::now(), 0, &question);
        match driver.run(|event| matches!(event, Event::Answered { .. })) {
            Event::Answered { result, .. } => result,
            _ => Err(AcquireError::Closed),
        }
    }
}
