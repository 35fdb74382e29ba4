//! The [`LockRequest`] methods that acquire or adopt a lock through a [`LocalLocker`].

use super::{LocalLocker, guard::LocalGuard};
use crate::{
    api::request::{LockRequest, delivery},
    error::{AcquireError, InvalidRequest},
    io::driver::clock,
    redlock::{engine::Event, request::Spec},
    telemetry::LockTelemetry,
    types::Token,
};

impl LockRequest<'_, LocalLocker> {
    /// Makes a single attempt to acquire the lock.
    ///
    /// Sends the request to all nodes, and does not wait for the current holder. If several clients
    /// try a free lock at the same time, one of them gets it. A request from `slots` may try each of
    /// its numbered locks once. If the attempt fails, any keys that it set are released.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::Contended`] if the lock is held, or another attempt is competing for it.
    /// - [`AcquireError::NoQuorum`] if too many nodes did not reply or could not vote.
    /// - [`AcquireError::Expired`] if the lock came too late to leave enough validity.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker was inherited across a `fork`.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the [node
    /// timeout](crate::Builder::node_timeout). [Fencing](LockRequest::fencing), semaphores, slots
    /// and a closed connection can add more round trips, which also have that timeout. If the nodes
    /// have a backlog of unanswered commands, the attempt is queued until that backlog shrinks.
    #[doc(alias = "try_lock")]
    pub fn try_acquire(self) -> Result<LocalGuard, AcquireError> {
        self.run(self.single_attempt_spec(&self.locker.shared.config))
    }

    /// Acquires the lock, waiting until it is free or the [timeout](Self::timeout) expires.
    ///
    /// If the lock is taken, the request joins its [wait queue](crate::Builder::wait_queue) on the
    /// nodes, and is served in order of arrival. The nodes [notify](crate::Builder::tracking) it
    /// when its turn comes. Without notifications, it polls according to its [retry
    /// policy](Self::retry). A lock that the queue grants can have up to an eighth of its TTL less
    /// validity, or 0.5 s if that is less.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::DeadlineExceeded`] if the timeout expires. It is either
    ///   [contended](AcquireError::is_contended) or [unavailable](AcquireError::is_unavailable).
    /// - [`AcquireError::Expired`] if the lock was granted in time, but the caller was delayed past
    ///   the timeout and too little validity is left.
    /// - [`AcquireError::NoQuorum`], without waiting, if [permanent
    ///   errors](crate::NodeError::is_permanent) such as rejected credentials rule out a quorum.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker was inherited across a `fork`.
    ///
    /// With a timeout of zero, the errors are those of [`try_acquire`](Self::try_acquire).
    ///
    /// # Blocking
    ///
    /// Blocks until the lock is acquired or the request fails.
    pub fn acquire(self) -> Result<LocalGuard, AcquireError> {
        self.run(self.waiting_spec(&self.locker.shared.config, clock::now()))
    }

    /// Takes over a lock that another process acquired and passed on with
    /// [`LocalGuard::into_token`].
    ///
    /// If the lock with this `token` is still held, its TTL is reset to this request's TTL, and an
    /// ordinary guard is returned. The requirements are the same as for
    /// [`adopt`](LockRequest::adopt) on a [`Locker`](crate::Locker).
    ///
    /// # Errors
    ///
    /// Returns [`AcquireError::NotHeld`] if the token does not hold the lock on a quorum of nodes.
    /// Otherwise it can fail like [`try_acquire`](Self::try_acquire). A failed adoption releases
    /// nothing and can be retried.
    ///
    /// # Blocking
    ///
    /// Blocks like [`try_acquire`](Self::try_acquire), normally for one round trip to the fastest
    /// quorum.
    pub fn adopt(self, token: &Token) -> Result<LocalGuard, AcquireError> {
        self.run(self.adoption_spec(&self.locker.shared.config, token))
    }

    /// Runs this request, whose validation has given `spec`.
    fn run(&self, spec: Result<Spec<'_>, InvalidRequest>) -> Result<LocalGuard, AcquireError> {
        let spec = spec.map_err(AcquireError::InvalidRequest)?;
        if self.ttl.is_none() && !self.locker.shared.config.has_explicit_ttl {
            return Err(AcquireError::InvalidRequest(InvalidRequest::NoTtl));
        }
        self.locker.acquire(spec)
    }
}

impl LocalLocker {
    /// Runs the validated lock request `spec`. Runs it again if this thread was delayed after the
    /// grant for so long that too little validity is left.
    fn acquire(&self, spec: Spec<'_>) -> Result<LocalGuard, AcquireError> {
        loop {
            let guard = self.run_request(spec)?;
            if delivery::is_acceptable(&spec, guard.own_validity()) {
                return Ok(guard);
            }
            let attempt = Box::new(guard.attempt().clone());
            match spec.token {
                // A failed adoption releases nothing.
                Some(_) => _ = guard.into_token(),
                None => drop(guard),
            }
            if !delivery::may_retry(&spec) {
                return Err(AcquireError::Expired(attempt));
            }
        }
    }

    /// Submits `spec` to the engine, and runs the event loop until the request succeeds or fails.
    fn run_request(&self, spec: Spec<'_>) -> Result<LocalGuard, AcquireError> {
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_inherited() {
            return Err(AcquireError::Closed);
        }
        driver.resume();
        let name = spec.kind.first(spec.resource);
        let mut telemetry =
            LockTelemetry::begin(&self.shared.config.naming, name, clock::now, true);
        let request = driver.engine().acquire(clock::now(), spec);
        let event = driver.run(|event| match event {
            Event::Attempted { attempt, .. } => {
                telemetry.attempted(attempt);
                false
            }
            Event::Queued { .. } => {
                telemetry.queued();
                false
            }
            Event::Acquired { request: id, .. } | Event::NotAcquired { request: id, .. } => {
                *id == request
            }
            _ => false,
        });
        drop(driver);
        match event {
            Event::Acquired { grant, .. } => {
                telemetry.acquired(&grant.attempt, grant.is_queue_grant);
                let resource = grant.resource(spec.resource);
                Ok(LocalGuard::new(self.shared.clone(), resource, grant, telemetry))
            }
            Event::NotAcquired { error, .. } => {
                telemetry.not_acquired(&error);
                Err(error)
            }
            _ => Err(AcquireError::Closed),
        }
    }
}
