//! The [`LockRequest`] methods that acquire, adopt or release a lock through a [`Locker`].

use super::{Locker, acquire::Acquire, guard::LockGuard};
use crate::{
    driver::clock,
    error::AcquireError,
    lock_request::{KeepAlive, LockRequest},
    service::Asker,
};

impl LockRequest<'_, Locker> {
    /// Extends the lock automatically while it is held. See [`KeepAlive`].
    #[doc(alias("watchdog", "auto_renew", "auto_extend"))]
    pub fn keep_alive(self, keep_alive: KeepAlive) -> Self {
        self.keep(keep_alive)
    }

    /// Makes a single attempt to acquire the lock.
    ///
    /// Sends the request to all nodes, and returns as soon as a quorum has granted the lock or a
    /// quorum has become impossible. It does not retry or wait for the current holder. If the
    /// attempt fails, any keys that it set are released.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::Contended`] if the resource is already locked.
    /// - [`AcquireError::NoQuorum`] if too few nodes replied.
    /// - [`AcquireError::Expired`] if the quorum came too late to leave enough validity.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, at most for the [node
    /// timeout](crate::Builder::node_timeout). A confirmed [fencing token](LockRequest::fencing)
    /// doubles both. If the nodes have a backlog of unanswered commands, the attempt first waits
    /// for its turn.
    #[doc(alias = "try_lock")]
    pub fn try_acquire(self) -> Result<LockGuard, AcquireError> {
        self.try_once(Asker::Thread).wait()
    }

    /// Acquires the lock, waiting until it is free or the [timeout](Self::timeout) expires.
    ///
    /// After a failed attempt, the request retries as soon as the nodes
    /// [notify](crate::Builder::tracking) it that the lock may be free. Without notifications, it
    /// polls according to its [retry policy](Self::retry). It holds no lock between attempts. It
    /// may set the key `RESOURCE:somebody-waits` to signal contention to other processes, and that
    /// key expires after ten seconds.
    ///
    /// Requests for the same resource on the same locker are served in FIFO order. There is no
    /// order between different lockers.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::DeadlineExceeded`], with the last attempt, if the timeout expires.
    /// - [`AcquireError::NoQuorum`], without waiting, if [permanent
    ///   errors](crate::NodeError::is_permanent) such as rejected credentials rule out a quorum.
    /// - [`AcquireError::InvalidRequest`] if the request is invalid. Nothing is sent.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// With a timeout of zero, the errors are those of [`try_acquire`](Self::try_acquire).
    ///
    /// # Blocking
    ///
    /// Blocks until the lock is acquired or the request fails.
    pub fn acquire(self) -> Result<LockGuard, AcquireError> {
        self.try_on(Asker::Thread).wait()
    }

    /// Starts a single attempt to acquire the lock, and returns a future for the result.
    ///
    /// This is the async version of [`try_acquire`](Self::try_acquire).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the attempt and releases any keys that it set.
    pub fn try_acquire_async(self) -> Acquire {
        self.try_once(Asker::Task)
    }

    /// Starts acquiring the lock, and returns a future that waits for it.
    ///
    /// This is the async version of [`acquire`](Self::acquire). The timeout runs from this call,
    /// not from the first poll.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the request and releases any keys that it set. The request loses
    /// its place in the queue.
    pub fn acquire_async(self) -> Acquire {
        self.try_on(Asker::Task)
    }

    /// Starts acquiring the lock like [`acquire_async`](Self::acquire_async), but does not make the
    /// lock's tracing span a child of the current thread's span.
    pub(crate) fn acquire_apart(self) -> Acquire {
        self.try_on(Asker::Apart)
    }

    fn try_once(self, by: Asker) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.single(handle.config()), by)
    }

    fn try_on(self, by: Asker) -> Acquire {
        let handle = &self.locker.handle;
        Acquire::start(handle, self.repeated(handle.config(), clock::now()), by)
    }
}
