//! The guard for a lock held through a [`LocalLocker`](crate::LocalLocker).

use std::{cell::Cell, fmt, mem, rc::Rc, time::Duration};

use super::Shared;
use crate::{
    api::request::{GuardState, delivery},
    error::{Attempt, ExtendError, InvalidRequest, LostReason, ReleaseError},
    io::driver::clock,
    redlock::{
        engine::{Event, Grant, Reporting},
        kind::LockKind,
        lease::Ownership,
    },
    telemetry::{LockTelemetry, OperationSpan},
    types::{FencingToken, Time, Token, Ttl},
};

/// A guard for a lock held through a [`LocalLocker`](crate::LocalLocker). Dropping it releases the
/// lock.
///
/// Dropping the guard queues the release and writes as much of it as the sockets accept without
/// blocking. The drop never panics and is safe during unwinding. It does not wait for replies,
/// unless the guard is the last reference to the locker, which then
/// [shuts down](crate::LocalLocker#shutdown). To find out whether the release succeeded, call
/// [`release`](Self::release) instead.
///
/// If the process is killed, the lock's keys remain until their TTL expires. To pass the lock to
/// another process without releasing it, use [`into_token`](Self::into_token).
///
/// # Limitations
///
/// [`is_valid`](Self::is_valid) only checks the local clock at the moment of the call. The lock can
/// expire unnoticed if the holder is paused after the check. A server can also lose the key early,
/// if its wall clock is set forward or it restarts. Use a [`FencingToken`] to protect a store from
/// stale holders.
#[must_use = "if unused the lock is released immediately"]
pub struct LocalGuard {
    shared: Rc<Shared>,
    state: GuardState,
    /// The resource name, or the encoded list of names if there are several. On drop, the buffer
    /// returns to the locker's pool for the next guard.
    resource: Vec<u8>,
    valid_until: Cell<Time>,
    /// The lock's telemetry. `None` once the lock has been reported as released or lost.
    telemetry: Cell<Option<LockTelemetry>>,
}

impl LocalGuard {
    pub(super) fn new(
        shared: Rc<Shared>,
        resource: &[u8],
        grant: Grant,
        telemetry: LockTelemetry,
    ) -> Self {
        let valid_until = Cell::new(grant.valid_until);
        let mut buffer = shared.buffers.borrow_mut().pop().unwrap_or_default();
        buffer.extend_from_slice(resource);
        let state = GuardState::new(grant);
        let telemetry = Cell::new(Some(telemetry));
        Self { shared, state, resource: buffer, valid_until, telemetry }
    }

    /// Returns how much longer the lock can be relied on.
    ///
    /// The validity is `ttl - elapsed - drift`, or zero if the lock has expired, and in a forked
    /// child. Each call computes it from the local clock, without contacting the nodes.
    #[doc(alias = "remaining")]
    pub fn validity(&self) -> Duration {
        if self.is_inherited() { Duration::ZERO } else { self.own_validity() }
    }

    fn is_inherited(&self) -> bool {
        self.shared.driver.try_borrow().is_ok_and(|driver| driver.is_inherited())
    }

    /// Returns the validity for a caller that has ruled out a `fork`, which takes a system call.
    pub(super) fn own_validity(&self) -> Duration {
        // Another guard with the same token may have released the lock. The driver is borrowed only
        // during a call on the locker.
        if let Ok(mut driver) = self.shared.driver.try_borrow_mut() {
            self.valid_until.set(driver.engine().valid_until(self.state.lease));
        }
        self.valid_until.get().since(clock::now())
    }

    /// Returns `true` if the lock has any [`validity`](Self::validity) left at this moment.
    #[doc(alias("is_held", "is_locked"))]
    pub fn is_valid(&self) -> bool {
        !self.validity().is_zero()
    }

    /// Resets the lock to expire `ttl` from now, and returns the new validity.
    ///
    /// The TTL replaces the remaining time, so a short `ttl` can shorten the lock. That takes a
    /// second round trip, with its own node timeout. A slow minority of the nodes follows during
    /// the locker's next call, such as [`flush`](crate::LocalLocker::flush).
    ///
    /// An extension does not revive a lock, because another client may have held it in the
    /// meantime. Only nodes that still hold the lock count towards the quorum, and nothing is sent
    /// once the validity has ended.
    ///
    /// # Errors
    ///
    /// - [`ExtendError::NoQuorum`] if too few nodes confirmed the extension. The lock keeps its
    ///   validity, or the shorter validity that `ttl` implies. The error reports how long you have
    ///   to retry.
    /// - [`ExtendError::Lost`] or [`ExtendError::Expired`] if the lock is no longer held.
    /// - [`ExtendError::InvalidRequest`] if `ttl` is out of range.
    /// - [`ExtendError::Closed`] if the guard was inherited across a `fork`.
    ///
    /// A failed extension never releases the lock.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout or the
    /// remaining validity. If the nodes have a backlog of unanswered commands, the extension is
    /// first queued until that backlog shrinks.
    #[doc(alias("renew", "refresh"))]
    pub fn extend(&self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.extend_and_report(ttl, false)
    }

    /// Converts an exclusive lock into a [shared](crate::LockRequest::shared) lock that expires
    /// `ttl` from now, and returns the new validity.
    ///
    /// See [`LockGuard::downgrade`](crate::LockGuard::downgrade) for details.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`extend`](Self::extend), and [`InvalidRequest::NotShared`] for a
    /// semaphore permit or a multi-resource lock.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip, like [`extend`](Self::extend).
    pub fn downgrade(&mut self, ttl: Duration) -> Result<Duration, ExtendError> {
        self.state.downgrade()?;
        self.extend_and_report(ttl, true)
    }

    /// Extends the lock, or downgrades it if `downgrade` is set, and reports the outcome to tracing
    /// and metrics.
    fn extend_and_report(&self, ttl: Duration, downgrade: bool) -> Result<Duration, ExtendError> {
        let mut step = OperationSpan::extend(&self.shared.config.naming, self.resource());
        let result = self.run_extension(ttl, downgrade);
        step.end(&result);
        if let Some(reason) = result.as_ref().err().and_then(ExtendError::lost_reason) {
            self.report_end(|| reason);
        }
        result
    }

    /// Sends an extension and runs the event loop until it has a result.
    fn run_extension(&self, ttl: Duration, downgrade: bool) -> Result<Duration, ExtendError> {
        let config = &self.shared.config;
        let ttl = config.parse_ttl(ttl).map_err(ExtendError::InvalidRequest)?;
        if self.own_validity().is_zero() {
            return Err(ExtendError::Expired);
        }
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_inherited() {
            return Err(ExtendError::Closed);
        }
        driver.resume();
        let node_timeout = config.node_timeout_for(ttl.duration());
        if downgrade {
            driver.engine().downgrade(clock::now(), self.state.lease)?;
        }
        let started = driver.engine().extend(clock::now(), self.state.lease, ttl, node_timeout);
        // Update the validity before anything is written. A node may apply a shorter TTL even if
        // its reply never arrives, and the nodes may have denied the lock since the last call.
        self.valid_until.set(driver.engine().valid_until(self.state.lease));
        started?;
        let event = driver.run(
            |event| matches!(event, Event::Extended { lease, .. } if *lease == self.state.lease),
        );
        self.valid_until.set(driver.engine().valid_until(self.state.lease));
        match event {
            Event::Extended { result, .. } => {
                delivery::extension_result(result, self.own_validity(), || LostReason::Expired)
            }
            _ => Err(ExtendError::Closed),
        }
    }

    /// Keeps the resource locked for at least `hold`, measured from the acquisition, even if the
    /// guard is released or dropped earlier.
    ///
    /// Use this for a scheduled job that must run once per tick on machines whose clocks differ.
    ///
    /// The call makes the keys last until the end of `hold`, so the minimum also applies if the
    /// process exits or crashes without a release. An early release sets the keys to expire then
    /// instead of deleting them, and does not wait for that. This method does not extend the guard's
    /// validity, and has no effect on a lock that was lost.
    ///
    /// If this locker has two guards with the same token, the first release ends both. Without a
    /// minimum, it deletes the keys. Otherwise the longer minimum applies once both guards are
    /// released.
    ///
    /// Each call replaces the previous value. Pass zero to cancel the minimum, for example so that
    /// another client can retry a failed job.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::AtLeast`] if `hold` exceeds 31 days.
    ///
    /// # Blocking
    ///
    /// Blocks like [`extend`](Self::extend) if the new or the previous minimum outlasts the lock's
    /// validity.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::LocalLocker;
    ///
    /// let locker = LocalLocker::builder().nodes(urls).ttl(Duration::from_mins(1)).connect_local()?;
    /// let mut guard = locker.lock("report").try_acquire()?;
    /// guard.at_least(Duration::from_secs(30))?;
    /// drop(guard);
    /// assert!(locker.lock("report").try_acquire().unwrap_err().is_contended());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("min_hold", "lock_at_least_for"))]
    pub fn at_least(&mut self, hold: Duration) -> Result<(), InvalidRequest> {
        let min_hold = self.shared.config.parse_at_least(hold)?;
        self.write_min_hold(min_hold);
        Ok(())
    }

    /// Replaces the minimum hold, and waits until the nodes have it.
    fn write_min_hold(&mut self, min_hold: Option<Ttl>) {
        if mem::replace(&mut self.state.min_hold, min_hold) == min_hold || self.is_inherited() {
            return;
        }
        let own = self.state.lease;
        let mut driver = self.shared.driver.borrow_mut();
        driver.resume();
        if driver.engine().write_min_hold(clock::now(), own, min_hold) {
            driver.run(|event| matches!(event, Event::Extended { lease, .. } if *lease == own));
        }
    }

    /// Releases the lock and waits for a quorum to confirm it.
    ///
    /// To wait for the remaining nodes too, call [`LocalLocker::flush`](crate::LocalLocker::flush).
    /// The release is sent even if the lock has expired. This is safe, because it only deletes keys
    /// that still contain this guard's token.
    ///
    /// # Errors
    ///
    /// - [`ReleaseError::NotHeld`] if the key had already expired or been deleted on a quorum of
    ///   nodes.
    /// - [`ReleaseError::NoQuorum`] if too few nodes confirmed the release. Queued releases are
    ///   still sent, and any keys that they do not reach expire with their TTL.
    /// - [`ReleaseError::Closed`] if the guard was inherited across a `fork`.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout. If the nodes
    /// have a backlog of unanswered commands, the release is first queued until that backlog
    /// shrinks.
    #[doc(alias = "unlock")]
    pub fn release(mut self) -> Result<(), ReleaseError> {
        let mut step = OperationSpan::release(&self.shared.config.naming, self.resource());
        let result = self.run_release();
        step.end(&result);
        result
    }

    /// Sends the release and runs the event loop until it has a result.
    fn run_release(&mut self) -> Result<(), ReleaseError> {
        self.state.released = true;
        self.report_release();
        let mut driver = self.shared.driver.borrow_mut();
        if driver.is_inherited() {
            return Err(ReleaseError::Closed);
        }
        driver.resume();
        let released = driver.engine().release_owned(
            clock::now(),
            self.state.lease,
            self.ownership(),
            Reporting::Awaited,
        );
        let event = driver
            .run(|event| matches!(event, Event::Released { lease, .. } if *lease == released));
        match event {
            Event::Released { result, .. } => result,
            _ => Err(ReleaseError::Closed),
        }
    }

    /// Releases one resource of a [multi-resource lock](crate::LocalLocker::lock_all) and keeps the
    /// others.
    ///
    /// This method does not wait for the nodes to reply.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidRequest::NotOneOfSeveral`] if `resource` is not part of the lock, or is its
    /// only remaining resource.
    pub fn release_one(&mut self, resource: impl AsRef<[u8]>) -> Result<(), InvalidRequest> {
        let resource = resource.as_ref();
        let remaining = self.state.kind.remove_resource(&self.resource, resource);
        self.resource = remaining.ok_or(InvalidRequest::NotOneOfSeveral)?;
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_inherited() {
            let one = Ownership { kind: LockKind::Exclusive, resource, ..self.ownership() };
            driver.engine().release_one(clock::now(), self.state.lease, one);
            driver.flush();
        }
        Ok(())
    }

    /// Consumes the guard without releasing the lock, and returns the lock token.
    ///
    /// Another process can use the token to take over the lock with `adopt`. See
    /// [`LockGuard::into_token`](crate::LockGuard::into_token) for details. This guard writes no
    /// lost keys back, so it always returns its token.
    #[doc(alias("detach", "forget", "leak"))]
    pub fn into_token(mut self) -> Token {
        self.write_min_hold(None);
        self.state.released = true;
        self.report_release();
        let mut driver = self.shared.driver.borrow_mut();
        if !driver.is_inherited() {
            driver.engine().detach(clock::now(), self.state.lease);
        }
        self.state.token
    }

    /// Returns the name of the locked resource.
    ///
    /// For a [multi-resource lock](crate::LocalLocker::lock_all), this is the first name in sorted
    /// order.
    pub fn resource(&self) -> &[u8] {
        self.state.kind.first(&self.resource)
    }

    /// Returns the names of all resources that this guard holds.
    pub fn resources(&self) -> impl Iterator<Item = &[u8]> {
        self.state.kind.split(&self.resource)
    }

    /// Returns the random token that identifies this lock on the nodes.
    ///
    /// For an exclusive lock, the value of each key is the token followed by the
    /// [label](crate::Builder::label).
    pub fn token(&self) -> &Token {
        &self.state.token
    }

    /// Returns which slot this guard holds, counting from zero, if it came from a
    /// [`LocalLocker::slots`](crate::LocalLocker::slots) request. Returns `None` for any other kind
    /// of request.
    pub fn slot(&self) -> Option<usize> {
        self.state.slot.map(usize::from)
    }

    /// Returns the lock's fencing token, if the request enabled
    /// [fencing](crate::LockRequest::fencing).
    ///
    /// Extending the lock does not change the fencing token. An adopted lock has none.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.state.fencing_token
    }

    /// Returns the votes and the duration of the attempt that acquired the lock.
    ///
    /// A node that had not replied when the quorum was reached appears as
    /// [`Vote::Pending`](crate::Vote::Pending).
    pub fn attempt(&self) -> &Attempt {
        &self.state.attempt
    }

    /// Reports the end of the lock to tracing and metrics. Only the first call has an effect.
    fn report_end(&self, reason: impl Fn() -> LostReason) {
        self.telemetry.take().into_iter().for_each(|telemetry| telemetry.ended(&reason));
    }

    /// Reports the lock to tracing and metrics as released, or as expired if its validity has
    /// already ended. This can be the first time that the expiry is noticed, because a
    /// `LocalLocker` has no background thread that watches its locks.
    fn report_release(&self) {
        self.report_end(|| match self.own_validity() {
            Duration::ZERO => LostReason::Expired,
            _ => LostReason::Released,
        });
    }

    /// Queues the release and writes as much of it as the sockets accept without blocking.
    fn queue_release(&self) {
        // The driver is already borrowed only if a panic inside it is unwinding through this drop.
        let driver = self.shared.driver.try_borrow_mut();
        let Some(mut driver) = driver.ok().filter(|driver| !driver.is_inherited()) else {
            return self.telemetry.take().map_or((), LockTelemetry::forget);
        };
        let _step = OperationSpan::release(&self.shared.config.naming, self.resource());
        driver.engine().release_owned(
            clock::now(),
            self.state.lease,
            self.ownership(),
            Reporting::Unawaited,
        );
        driver.flush();
        self.report_release();
    }

    /// Returns the lock token, resource and other data needed to release this lock. The guard
    /// supplies them because the engine discards its own record of a lock as soon as the lock is
    /// lost.
    fn ownership(&self) -> Ownership<'_> {
        let GuardState { kind, token, min_hold, .. } = self.state;
        let node_timeout = self.shared.config.release_timeout();
        Ownership { kind, resource: &self.resource, token, node_timeout, min_hold }
    }
}

impl Drop for LocalGuard {
    fn drop(&mut self) {
        if !self.state.released {
            self.queue_release();
        }
        self.resource.clear();
        self.shared.buffers.borrow_mut().push(mem::take(&mut self.resource));
    }
}

impl fmt::Debug for LocalGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.debug("LocalGuard", self.validity(), f)
    }
}
