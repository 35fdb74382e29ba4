//! Work that is done while its lock is held, and no longer.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::Poll,
};

use super::{guard::LockGuard, lost::LostSignal};
use crate::error::LostReason;

impl LockGuard {
    /// Does `work` under this lock, then releases the lock without waiting for that.
    ///
    /// Let the lock be [kept alive](crate::LockRequest::keep_alive) if the work may take longer than the ttl.
    ///
    /// # Errors
    ///
    /// Why the lock was lost before the work was done. The work ends there: its future is dropped. It may have done
    /// a part, or all of it a moment too late, and then what it returned is dropped: see
    /// [fencing](crate::LockRequest::fencing).
    ///
    /// # Cancel safety
    ///
    /// Dropping it drops the work, and releases the lock.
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
    pub async fn run<T>(self, work: impl Future<Output = T>) -> Result<T, LostReason> {
        self.lost_signal().run(work).await
    }

    /// As [`run`](Self::run), for work that blocks. Nobody can end it from outside: it has to look at the signal it is
    /// given, and to stop when the lock is lost.
    ///
    /// # Errors
    ///
    /// Why the lock was lost before the work was done. What the work returned is dropped then.
    ///
    /// # Blocking
    ///
    /// As long as the work does.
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
    /// Does `work` for as long as the lock is not lost, as [`LockGuard::run`] does, and leaves the lock as it is.
    ///
    /// # Errors
    ///
    /// Why the lock was lost before the work was done. The work is dropped then.
    ///
    /// # Cancel safety
    ///
    /// Dropping it drops the work.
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

/// Work that is done may have been done too late.
fn held(signal: &LostSignal) -> Result<(), LostReason> {
    signal.reason().map_or(Ok(()), Err)
}
