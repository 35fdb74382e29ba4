//! The ways to acquire a lock from a `LocalLocker`.

use super::{LocalLocker, guard::LocalGuard};
use crate::{
    driver::clock,
    error::AcquireError,
    lock_request::LockRequest,
    redlock::{engine::Event, request::Spec},
    telemetry::Trail,
    types::token::Token,
};

impl LockRequest<'_, LocalLocker> {
    /// One attempt: sends to all nodes, and returns as soon as a quorum has granted the lock, or no longer
    /// can. Never sleeps, and never tries again.
    ///
    /// # Errors
    ///
    /// [`Contended`](AcquireError::Contended), [`NoQuorum`](AcquireError::NoQuorum) and
    /// [`Expired`](AcquireError::Expired), each with what every node said, and
    /// [`InvalidRequest`](AcquireError::InvalidRequest) before anything was sent. Whatever was taken is
    /// released, behind what was sent.
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout; twice that for a confirmed
    /// [fencing token](LockRequest::fencing).
    pub fn try_acquire(self) -> Result<LocalGuard, AcquireError> {
        let spec = self.single(&self.locker.shared.config);
        self.locker.acquire(spec.map_err(AcquireError::InvalidRequest)?)
    }

    /// Attempts until one succeeds or the request's deadline has come: as soon as the nodes
    /// [tell](crate::Builder::tracking) that the lock may be free. Between attempts no lock is left behind;
    /// word for other processes, in `RESOURCE:somebody-waits`, ends by itself after ten seconds.
    ///
    /// # Errors
    ///
    /// [`DeadlineExceeded`](AcquireError::DeadlineExceeded) with the last attempt's record,
    /// [`NoQuorum`](AcquireError::NoQuorum) at once if too many nodes need a person's help (refused
    /// credentials, for one), and [`InvalidRequest`](AcquireError::InvalidRequest) before anything was sent.
    ///
    /// # Blocking
    ///
    /// Until then.
    pub fn acquire(self) -> Result<LocalGuard, AcquireError> {
        let spec = self.repeated(&self.locker.shared.config, clock::now());
        self.locker.acquire(spec.map_err(AcquireError::InvalidRequest)?)
    }
}

impl LockRequest<'_, LocalLocker> {
    /// Takes over the lock with this token, as a [`Locker`](crate::Locker)'s [`adopt`](LockRequest::adopt) does.
    ///
    /// # Errors
    ///
    /// As there.
    ///
    /// # Blocking
    ///
    /// For one round trip to the fastest quorum, at most for the node timeout.
    pub fn adopt(self, token: &Token) -> Result<LocalGuard, AcquireError> {
        let spec = self.adoption(&self.locker.shared.config, token);
        self.locker.acquire(spec.map_err(AcquireError::InvalidRequest)?)
    }
}

impl LocalLocker {
    fn acquire(&self, spec: Spec<'_>) -> Result<LocalGuard, AcquireError> {
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_foreign() {
            return Err(AcquireError::Closed);
        }
        driver.resume();
        let name = spec.kind.first(spec.resource);
        let mut trail = Trail::begin(&self.shared.config.naming, name, clock::now, true);
        let request = driver.engine().acquire(clock::now(), spec);
        let event = driver.run(|event| match event {
            Event::Attempted { attempt, .. } => {
                trail.attempted(attempt);
                false
            }
            Event::Acquired { request: of, .. } | Event::NotAcquired { request: of, .. } => {
                *of == request
            }
            _ => false,
        });
        drop(driver);
        match event {
            Event::Acquired { grant, .. } => {
                trail.acquired(&grant.attempt);
                let resource = grant.resource(spec.resource);
                Ok(LocalGuard::new(self.shared.clone(), resource, grant, trail))
            }
            Event::NotAcquired { error, .. } => {
                trail.not_acquired(&error);
                Err(error)
            }
            _ => Err(AcquireError::Closed),
        }
    }
}
