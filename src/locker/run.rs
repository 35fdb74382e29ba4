
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
};

use super::{guard::LockGuard, lost::LostSignal};
use crate::error::LostReason;

impl LockGuard {
    /// Runs `work` while the lock is held, and then releases the lock.
    ///
    /// If the lock is lost first, `work` is cancelled. This method does not wait for the nodes to
    /// confirm the release. If the work may take longer than the TTL, request the lock with
    /// [`keep_alive`](crate::LockRequest::keep_alive).
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the lock is lost before the work finishes. The `work` future
    /// is dropped, possibly after it has done part of its job. If it finished just after the loss,
    /// its output is dropped. Use [fencing](crate::LockRequest::fencing) to reject such late
    /// writes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `work` and releases the lock.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// use quorlock::{KeepAlive, Locker};
    ///
    /// let locker = Locker::connect(urls)?;
    /// let guard = locker.lock("report").keep_alive(KeepAlive::default()).acquire_async().await?;
    /// let pages = guard.run(async { 6 * 7 }).await?;
    /// assert_eq!(pages, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("with_lock", "using"))]
    pub async fn run<T>(self, work: impl Future<Output = T>) -> Result<T, LostReason> {
        self.lost_signal().run(work).await
    }

    /// Calls `work` while the lock is held, and then releases the lock.
    ///
    /// This is the blocking version of [`run`](Self::run). A closure cannot be cancelled, so `work`
    /// must check the [`LostSignal`] that it receives and stop if the lock is lost.
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the lock is lost before `work` returns. The closure's return
    /// value is then dropped.
    ///
    /// # Blocking
    ///
    /// Blocks until `work` returns.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::Locker;
    ///
    /// let locker = Locker::connect(urls)?;
    /// let guard = locker.lock("report").acquire()?;
    /// let pages = guard.run_blocking(|lost| (0..42).take_while(|_| !lost.is_lost()).count())?;
    /// assert_eq!(pages, 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run_blocking<T>(self, work: impl FnOnce(LostSignal) -> T) -> Result<T, LostReason> {
        let signal = self.lost_signal();
        let done = work(signal.clone());
        held(&signal).map(|()| done)
    }
}

impl LostSignal {
    /// Runs `work` until it finishes or the lock is lost.
    ///
    /// Unlike [`LockGuard::run`](crate::LockGuard::run), this does not release the lock.
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the lock is lost before the work finishes. The `work` future
    /// or its output is then dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `work`.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, LostReason> {
        let mut lost = self.lost();
        let mut work = pin!(work);
        let done = poll_fn(|context| match Pin::new(&mut lost).poll(context) {
            Poll::Ready(reason) => Poll::Ready(Err(reason)),
            Poll::Pending => work.as_mut().poll(context).map(Ok),
        })
        .await?;
        held(self).map(|()| done)
    }
}

fn held(signal: &LostSignal) -> Result<(), LostReason> {
    signal.reason().map_or(Ok(()), Err)
}
