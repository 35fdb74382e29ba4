//! The [`LockRequest`] methods that acquire, adopt or release a lock through a [`Locker`].

use std::time::Duration;

use super::{
    Locker,
    futures::{Acquire, Release},
    guard::LockGuard,
};
use crate::{
    api::request::LockRequest,
    config::{KeepAlive, Upkeep},
    error::{AcquireError, ReleaseError},
    io::{
        driver::clock,
        service::{self, CallerKind, Held, Message, Promise},
    },
    telemetry::OperationSpan,
    types::Token,
};

impl LockRequest<'_, Locker> {
    /// Sets the interval and the limit of the lock's automatic extensions. See [`KeepAlive`].
    #[doc(alias("watchdog", "auto_renew", "auto_extend"))]
    pub fn keep_alive(mut self, keep_alive: KeepAlive) -> Self {
        self.keep_alive = Upkeep::Requested(keep_alive);
        self
    }

    /// Lets the lock expire with its TTL, even if its guard still exists.
    pub fn without_keep_alive(mut self) -> Self {
        self.keep_alive = Upkeep::Off;
        self
    }

    /// Sets how long the locker may keep this lock after its guard has ended, overriding
    /// [`Builder::lease_cache`](crate::Builder::lease_cache).
    ///
    /// With zero, the request neither takes its lock from the cache nor leaves it there.
    pub fn lease_cache(mut self, idle: Duration) -> Self {
        self.lease_cache = Some(idle);
        self
    }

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
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the [node
    /// timeout](crate::Builder::node_timeout). [Fencing](LockRequest::fencing), semaphores, slots
    /// and a closed connection can add more round trips, which also have that timeout. If the nodes
    /// have a backlog of unanswered commands, the attempt is queued until that backlog shrinks.
    ///
    /// A [tie](crate::manual::waiting#simultaneous-tries) between simultaneous tries takes longer.
    /// Its winner can need five round trips.
    #[doc(alias = "try_lock")]
    pub fn try_acquire(self) -> Result<LockGuard, AcquireError> {
        self.begin_single_attempt(CallerKind::Blocking).wait()
    }

    /// Acquires the lock, waiting until it is free or the [timeout](Self::timeout) expires.
    ///
    /// If the lock is taken, the request joins its [wait queue](crate::Builder::wait_queue) on the
    /// nodes, and is served in order of arrival. The nodes [notify](crate::Builder::tracking) it
    /// when its turn comes. Without notifications, it polls according to its [retry
    /// policy](Self::retry). A lock that the queue grants can have up to an eighth of its TTL less
    /// validity, or 0.5 s if that is less.
    ///
    /// The [manual](crate::manual::waiting#fairness) lists the cases in which a later request can
    /// go first.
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
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// With a timeout of zero, the errors are those of [`try_acquire`](Self::try_acquire).
    ///
    /// # Blocking
    ///
    /// Blocks until the lock is acquired or the request fails. In async code, await the request
    /// instead: `locker.lock("a").await`.
    pub fn acquire(self) -> Result<LockGuard, AcquireError> {
        self.begin_acquire(CallerKind::Blocking).wait()
    }

    /// Starts a single attempt to acquire the lock, and returns a future for the result.
    ///
    /// This is the async version of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the attempt and releases any keys that it set.
    pub fn try_acquire_async(self) -> Acquire {
        self.begin_single_attempt(CallerKind::Task)
    }

    /// Starts acquiring the lock, and returns a future that waits for it.
    ///
    /// This is the async version of [`acquire`](Self::acquire). The timeout runs from this call,
    /// not from the first poll. A future that is [polled late](Acquire#late-polling) may have to
    /// acquire the lock again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the request and releases any keys that it set. The request loses
    /// its place among this locker's waiters for the resource.
    pub fn acquire_async(self) -> Acquire {
        self.begin_acquire(CallerKind::Task)
    }

    /// Starts acquiring the lock like [`acquire_async`](Self::acquire_async), but does not make the
    /// lock's tracing span a child of the current thread's span.
    pub(crate) fn acquire_in_own_span(self) -> Acquire {
        self.begin_acquire(CallerKind::Detached)
    }

    fn begin_single_attempt(self, caller: CallerKind) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.single_attempt_spec(handle.config()), caller)
    }

    fn begin_acquire(self, caller: CallerKind) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.waiting_spec(handle.config(), clock::now()), caller)
    }

    /// Takes over a lock that another process acquired and passed on with
    /// [`LockGuard::into_token`].
    ///
    /// If the lock with this `token` is still held, its TTL is reset to this request's TTL, and an
    /// ordinary guard is returned. That takes one round trip, or two if it shortens the lock.
    ///
    /// Only the lock token has to match; the processes may have different
    /// [labels](crate::Builder::label), and the lock keeps that of its first holder. The request
    /// must be for the same kind of lock. The [fencing token](crate::FencingToken) is not
    /// recovered, so pass it on separately.
    ///
    /// The previous holder must have passed the lock on. Never adopt a copy of [`LockGuard::token`]
    /// after its guard was released: a later guard of that locker may hold the lock with that token.
    ///
    /// If a guard of this locker still has the token, both guards hold one lock. Shortening it
    /// through either limits the other's validity, and a release or downgrade ends the other.
    ///
    /// Adopting a semaphore permit takes at least two round trips if the semaphore has other
    /// holders. The permit's entry records the number of permits, so pass 1 if you do not know it.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::NotHeld`] if the token does not hold the lock on a quorum of nodes. The
    ///   keys that a lost guard has written back do not count.
    /// - [`AcquireError::NoQuorum`] if too many nodes did not reply or could not vote.
    /// - [`AcquireError::Expired`] if the lock came too late to leave enough validity.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// A failed adoption releases nothing and can be retried. Nodes that held the lock may already
    /// have applied the new TTL.
    ///
    /// # Blocking
    ///
    /// Blocks like [`try_acquire`](Self::try_acquire), normally for one or two round trips to the
    /// fastest quorum.
    ///
    /// If the nodes lack the token of a reader that has
    /// [shared an entry](crate::manual::lock_types#many-readers), they are asked again for a third
    /// of a second.
    #[doc(alias("from_token", "attach"))]
    pub fn adopt(self, token: &Token) -> Result<LockGuard, AcquireError> {
        self.begin_adoption(token, CallerKind::Blocking).wait()
    }

    /// Starts taking over the lock with this `token`, and returns a future for its guard.
    ///
    /// This is the async version of [`adopt`](Self::adopt).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not release the lock, which can still be adopted with the same
    /// token. The new TTL may already have been applied.
    pub fn adopt_async(self, token: &Token) -> Acquire {
        self.begin_adoption(token, CallerKind::Task)
    }

    /// Releases the lock with this `token` on every node, even if another process acquired it.
    ///
    /// Only the request's resources and lock kind matter; options such as the TTL are ignored. A
    /// [shared](Self::shared) request releases any kind of lock that the token holds on the
    /// resource, including a semaphore permit. A multi-resource request releases all of its
    /// resources.
    ///
    /// If a guard of this locker holds that lock, it ends with
    /// [`LostReason::Released`](crate::LostReason::Released) before the release is sent. A guard of
    /// another locker treats the release as a deletion: it is lost, and
    /// [keeps others out](crate::manual::lock_types#losing-a-lock) while its work stops.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`LockGuard::release`], and [`ReleaseError::InvalidRequest`] if
    /// the resources are not ones that a request could lock.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the node timeout. If the nodes
    /// have a backlog of unanswered commands, the release is first queued until that backlog
    /// shrinks.
    ///
    /// If the nodes lack the token of a reader that has
    /// [shared an entry](crate::manual::lock_types#many-readers), they are asked again for a third
    /// of a second.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Locker, ReleaseError};
    ///
    /// let locker = Locker::connect(urls)?;
    /// let token = locker.lock("import").try_acquire()?.into_token();
    /// locker.lock("import").release(&token)?;
    /// let again = locker.lock("import").release(&token);
    /// assert!(matches!(again, Err(ReleaseError::NotHeld(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn release(self, token: &Token) -> Result<(), ReleaseError> {
        self.begin_release(token, CallerKind::Blocking).wait()
    }

    /// Starts releasing the lock with this `token`, and returns a future for the result.
    ///
    /// This is the async version of [`release`](Self::release).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel the release.
    pub fn release_async(self, token: &Token) -> Release {
        self.begin_release(token, CallerKind::Task)
    }

    fn begin_adoption(&self, token: &Token, caller: CallerKind) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.adoption_spec(handle.config(), token), caller)
    }

    fn begin_release(&self, token: &Token, caller: CallerKind) -> Release {
        let held = Held::untracked(self.resource.as_ref());
        let handle = &self.locker.handle;
        let step = OperationSpan::release(&handle.config().naming, self.first_resource());
        let answer = Promise::with_target(&held);
        match self.release_kind(handle.config()) {
            Ok(kind) => {
                let message = Message::Release(service::Release {
                    lease: None,
                    kind,
                    names: held.clone(),
                    token: *token,
                    is_token_known: true,
                    min_hold: None,
                    stopped_by: None,
                    answer: Some(answer),
                });
                handle.request(message, held.released(), caller);
            }
            Err(invalid) => answer.complete(Err(ReleaseError::InvalidRequest(invalid.into()))),
        }
        Release { _handle: handle.clone(), held, step }
    }
}

/// Awaiting a request is the same as awaiting [`acquire_async`](LockRequest::acquire_async).
impl IntoFuture for LockRequest<'_, Locker> {
    type Output = Result<LockGuard, AcquireError>;
    type IntoFuture = Acquire;

    fn into_future(self) -> Acquire {
        self.acquire_async()
    }
}
