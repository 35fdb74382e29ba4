//! The [`Locker`] methods that ask whether a resource is locked.

use std::{
    future,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{Locker, budget::Charge};
use crate::{
    error::AcquireError,
    service::{Answered, CallerKind, Completion, Handle, Message, Promise},
};

impl Locker {
    /// Returns `true` unless `resource` is [free](crate::LockState::Free) on a quorum of nodes.
    ///
    /// The answer is advisory, because it can be outdated when you receive it. To act on a resource,
    /// lock it. Any holder counts, including a reader, one permit of a semaphore, and this locker. So
    /// does a lock that is passing to a waiter, or is in another locker's [lease
    /// cache](crate::Builder::lease_cache). A slot is a resource of its own, such as `gpu:0`, so
    /// `is_locked("gpu")` does not see it.
    ///
    /// The query uses the locker's connections, and needs the ACL permission `+getrange`.
    ///
    /// # Errors
    ///
    /// - [`AcquireError::NoQuorum`] if too few nodes replied. Its votes show a free node as
    ///   granted. A quarantined node does not count as free, except within a Redis Cluster.
    /// - [`AcquireError::InvalidRequest`] if the resource name is invalid.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for one round trip to the fastest quorum, or two if the locker is already reading the
    /// resource. In an outage, each takes the [connect timeout](crate::Builder::connect_timeout) or
    /// the node timeout, whichever is longer.
    pub fn is_locked(&self, resource: impl AsRef<[u8]>) -> Result<bool, AcquireError> {
        self.ask(resource.as_ref(), None, CallerKind::Blocking).wait()
    }

    /// Starts to ask whether `resource` is locked, and returns a future for the answer.
    ///
    /// This is the async version of [`is_locked`](Self::is_locked).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn is_locked_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
    ) -> impl Future<Output = Result<bool, AcquireError>> + Send + 'static + use<R> {
        self.ask(resource.as_ref(), None, CallerKind::Task).answered()
    }

    /// Waits until `resource` is no longer [locked](Self::is_locked), without taking the lock.
    ///
    /// The result is advisory: another client may already hold the lock again. All callers are woken
    /// together, and none has a place in the wait queue. They can miss a brief release, and never see
    /// a lock that passes from waiter to waiter as free.
    ///
    /// The nodes [notify](crate::Builder::tracking) the locker of a release. It also reads them
    /// when a call starts or times out, and four times a second in between. The callers that wait
    /// for one resource share these reads. Each read recalls the lock from any [lease
    /// cache](crate::Builder::lease_cache).
    ///
    /// # Errors
    ///
    /// - [`AcquireError::DeadlineExceeded`] if `timeout` expires. It is either
    ///   [contended](AcquireError::is_contended) or [unavailable](AcquireError::is_unavailable).
    /// - [`AcquireError::NoQuorum`], without waiting, if [permanent
    ///   errors](crate::NodeError::is_permanent) rule out a quorum.
    /// - [`AcquireError::InvalidRequest`] if the resource name is invalid.
    /// - [`AcquireError::Closed`] if the locker is closed.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout`, plus the time for a last read of the nodes.
    pub fn wait_until_free(
        &self,
        resource: impl AsRef<[u8]>,
        timeout: Duration,
    ) -> Result<(), AcquireError> {
        self.ask(resource.as_ref(), Some(timeout), CallerKind::Blocking).wait().map(drop)
    }

    /// Starts to wait until `resource` is free, and returns a future for the result.
    ///
    /// This is the async version of [`wait_until_free`](Self::wait_until_free).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn wait_until_free_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), AcquireError>> + Send + 'static + use<R> {
        self.ask(resource.as_ref(), Some(timeout), CallerKind::Task).freed()
    }

    fn ask(&self, resource: &[u8], timeout: Option<Duration>, kind: CallerKind) -> Asked {
        static CALLERS: AtomicU64 = AtomicU64::new(0);
        let caller = CALLERS.fetch_add(1, Ordering::Relaxed);
        let (answer, completion) = Promise::new();
        match self.lock(resource).question(self.handle.config(), timeout) {
            Ok(question) => {
                self.handle.request(Message::Ask { caller, question, answer }, &completion, kind)
            }
            Err(invalid) => answer.complete(Err(AcquireError::InvalidRequest(invalid))),
        }
        Asked { handle: self.handle.clone(), caller, completion }
    }
}

/// An open question, which is withdrawn on drop.
struct Asked {
    handle: Arc<Handle>,
    caller: u64,
    completion: Arc<Completion<Answered>>,
}

impl Asked {
    fn wait(self) -> Answered {
        self.completion.wait().unwrap_or(Err(AcquireError::Closed))
    }

    async fn answered(self) -> Answered {
        let mut charge = Charge::new(true);
        future::poll_fn(|context| charge.poll_pay(context)).await;
        let answer = future::poll_fn(|context| self.completion.poll(context)).await;
        answer.unwrap_or(Err(AcquireError::Closed))
    }

    async fn freed(self) -> Result<(), AcquireError> {
        self.answered().await.map(drop)
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        if self.completion.abandon().is_pending() {
            self.handle.send(Message::Withdraw { caller: self.caller });
        }
    }
}
