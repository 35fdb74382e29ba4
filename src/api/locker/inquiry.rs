//! The [`Locker`] methods that ask whether a resource is locked, and by whom.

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
    io::service::{Answered, CallerKind, Completion, Handle, Message, Promise},
    redlock::engine::Topic,
    types::Holder,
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
    /// The query uses the locker's connections, so the ACL user needs the permissions to lock, and
    /// `+getrange`. A read-only user can call [`Builder::status`](crate::Builder::status) instead.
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
        Ok(self.ask(resource.as_ref(), Topic::Verdict, CallerKind::Blocking).wait()?.is_locked)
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
        let asked = self.ask(resource.as_ref(), Topic::Verdict, CallerKind::Task);
        async { Ok(asked.answered().await?.is_locked) }
    }

    /// Returns the holders of `resource` that a quorum of nodes lists: one exclusive holder, or any
    /// number of readers or permit holders.
    ///
    /// Give each locker a [label](crate::Builder::label), such as its address, to identify it. The
    /// answer is advisory, like that of [`is_locked`](Self::is_locked). An empty list does not mean
    /// that the resource is free.
    ///
    /// | State of the resource | Result |
    /// | --- | --- |
    /// | The nodes that replied disagree, for example while the lock changes hands | Only the holders on a quorum, which may be none |
    /// | Permits that change hands on several nodes | Possibly more holders than the limit |
    /// | [Adopted](crate::LockRequest::adopt) | The label of its first holder |
    /// | Reserved for a waiter | The waiter is not listed. |
    /// | The name of some [slots](Self::slots) | No holder. Ask for each slot, such as `name:0`. |
    /// | Released, but within its [minimum hold](crate::LockGuard::at_least) | The former holder |
    /// | Idle in a [lease cache](crate::Builder::lease_cache) | The former holder, or none if the cache is this locker's |
    /// | Another library's lock, or any other non-empty string | One holder without a label. Its token is the first 32 KiB of the value, escaped. |
    /// | An empty string, or a key of another type | No holder |
    /// | A full list of readers | All 100 entries. Readers that [share an entry](crate::manual::lock_types#many-readers) are one holder. |
    ///
    /// A token has the same limits as one from [`Builder::status`](crate::Builder::status). It is
    /// enough to release the lock, so keep it secret. It can stand for several guards: the readers
    /// that share an entry, or the consecutive holders of a lock that is
    /// [handed over](crate::Builder::hand_overs).
    ///
    /// The query uses the locker's connections, and a locker connects only if its ACL user has the
    /// permissions to lock, which include writes and scripts.
    /// [`Builder::status`](crate::Builder::status) does not need them, so use that for a read-only
    /// user. The query also needs `+getrange`. Without `+pttl`, [`Holder::remaining`] is `None`,
    /// and an expired reader or permit may be listed.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`is_locked`](Self::is_locked). If too few nodes reply, the result
    /// is [`AcquireError::NoQuorum`] and never an empty list.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as [`is_locked`](Self::is_locked). If the fastest quorum disagrees about a
    /// holder, it waits up to the node timeout for the other nodes.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let editor = Locker::builder().nodes(&urls).label("ann").connect()?;
    /// let guard = editor.lock("pages/7").try_acquire()?;
    ///
    /// let holders = Locker::connect(&urls)?.confirmed_holders("pages/7")?;
    /// assert_eq!(holders[0].label.as_deref(), Some("ann"));
    /// # drop(guard);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("holder", "owner", "locked_by"))]
    pub fn confirmed_holders(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<Holder>, AcquireError> {
        Ok(self.ask(resource.as_ref(), Topic::Holders, CallerKind::Blocking).wait()?.holders)
    }

    /// Starts to read the holders of `resource`, and returns a future for the answer.
    ///
    /// This is the async version of [`confirmed_holders`](Self::confirmed_holders).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the query.
    pub fn confirmed_holders_async<R: AsRef<[u8]>>(
        &self,
        resource: R,
    ) -> impl Future<Output = Result<Vec<Holder>, AcquireError>> + Send + 'static + use<R> {
        let asked = self.ask(resource.as_ref(), Topic::Holders, CallerKind::Task);
        async { Ok(asked.answered().await?.holders) }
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
        self.ask(resource.as_ref(), Topic::Release { timeout }, CallerKind::Blocking)
            .wait()
            .map(drop)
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
        self.ask(resource.as_ref(), Topic::Release { timeout }, CallerKind::Task).freed()
    }

    fn ask(&self, resource: &[u8], topic: Topic, kind: CallerKind) -> Asked {
        static CALLERS: AtomicU64 = AtomicU64::new(0);
        let caller = CALLERS.fetch_add(1, Ordering::Relaxed);
        let (answer, completion) = Promise::new();
        match self.lock(resource).question(self.handle.config(), topic) {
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
