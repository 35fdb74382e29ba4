//! Notification that a held lock has been lost.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use crate::{
    error::LostReason,
    io::service::{Held, WakerId},
};

/// A signal that tells a lock's work to stop, because the lock is lost or about to end.
///
/// Returned by [`LockGuard::lost_signal`](crate::LockGuard::lost_signal). The signal fires once and
/// never resets. It fires at the first of these events:
///
/// - A kept-alive lock could not be extended, and has only its [stop
///   time](crate::manual::lock_types#time-to-stop) left. The guard is still valid.
/// - The lock's validity ends, according to the local clock.
/// - A quorum of nodes reports that it does not hold the lock. The guard
///   [watches](crate::manual::lock_types#losing-a-lock) for that.
/// - The lock is released.
/// - The locker fails, or its time to [close](crate::Locker::close) is running out.
///
/// The signal does not depend on any reply, so it also fires if every node is unreachable.
///
/// Clones observe the same lock and can outlive its guard.
#[doc(alias("CancellationToken", "on_lost"))]
#[derive(Clone, Debug)]
pub struct LostSignal {
    held: Arc<Held>,
}

/// A future that completes when a [`LostSignal`] fires.
///
/// Returned by [`LostSignal::lost`].
#[derive(Debug)]
#[must_use = "futures do nothing unless you `.await` or poll them"]
pub struct Lost {
    held: Arc<Held>,
    /// Key of this future's waker in `held`. `None` until a waker is registered.
    waker: Option<WakerId>,
}

impl LostSignal {
    pub(super) fn new(held: Arc<Held>) -> Self {
        Self { held }
    }

    /// Returns `true` if the signal has fired.
    pub fn is_lost(&self) -> bool {
        self.reason().is_some()
    }

    /// Returns the reason why the signal has fired, or `None` if the work can go on.
    pub fn reason(&self) -> Option<LostReason> {
        self.held.news().signal.map(|reason| self.held.signal(reason))
    }

    /// Waits until the signal fires, and returns the reason.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread without a timeout.
    pub fn wait(&self) -> LostReason {
        self.wait_for(None).expect("the wait has no deadline")
    }

    /// Waits until the signal fires or `deadline` passes.
    ///
    /// Returns the reason, or `None` if the signal has not fired by the deadline.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread until `deadline` at the latest.
    pub fn wait_until(&self, deadline: Instant) -> Option<LostReason> {
        self.wait_for(Some(deadline))
    }

    fn wait_for(&self, deadline: Option<Instant>) -> Option<LostReason> {
        self.held.wait(deadline, |news| news.signal).map(|reason| self.held.signal(reason))
    }

    /// Returns a future that completes when the signal fires.
    ///
    /// The future works on any executor.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the lock or the signal.
    pub fn lost(&self) -> Lost {
        Lost { held: self.held.clone(), waker: None }
    }

    /// Runs `work` until it finishes or the signal fires.
    ///
    /// Unlike [`LockGuard::run`](crate::LockGuard::run), this does not release the lock. If the
    /// signal cancels the work, a later release still leaves the key for the rest of the stop time.
    ///
    /// # Errors
    ///
    /// Returns the [`LostReason`] if the signal cancels the work, or the lock has ended when the work
    /// finishes. The `work` future or its output is then dropped.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops `work`.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, LostReason> {
        let mut lost = self.lost();
        let mut work = pin!(work);
        let mut has_started = false;
        let output = poll_fn(|context| match Pin::new(&mut lost).poll(context) {
            Poll::Ready(reason) => Poll::Ready(Err(reason)),
            Poll::Pending => {
                has_started = true;
                work.as_mut().poll(context).map(Ok)
            }
        })
        .await;
        match output {
            // The work may have finished after the lock was lost.
            Ok(output) => self.held.reason().map_or(Ok(output), Err),
            Err(reason) => {
                if has_started {
                    self.held.record_cancellation();
                }
                Err(reason)
            }
        }
    }
}

impl Future for Lost {
    type Output = LostReason;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<LostReason> {
        let Self { held, waker } = self.get_mut();
        held.poll(waker, context, |news| news.signal).map(|reason| held.signal(reason))
    }
}

impl Drop for Lost {
    fn drop(&mut self) {
        if let Some(waker) = self.waker {
            self.held.remove_waker(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        process::Command,
        sync::{atomic::Ordering, mpsc::channel},
        thread,
        time::Duration,
    };

    use crate::{Locker, LostReason, io::driver::clock::SUSPENDED_SECS, testing::Servers};

    /// This test reruns itself in a child process, because simulating a system suspend moves the
    /// clock for every test in the process.
    #[test]
    fn lock_that_expired_during_suspend_is_lost_on_resume() {
        const IS_CHILD: &str = "QUORLOCK_TEST_CHILD";
        if std::env::var_os(IS_CHILD).is_none() {
            let mut child = Command::new(std::env::current_exe().unwrap());
            child.args(["--exact", thread::current().name().unwrap()]);
            let output = child.env(IS_CHILD, "1").output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success() && text.contains("1 passed"), "{text}");
            return;
        }
        let servers = Servers::start(1).unwrap();
        let locker = Locker::connect(servers.tcp_urls()).unwrap();
        let hour = Duration::from_secs(3600);
        let guard = locker.lock("r").ttl(hour).try_acquire().unwrap();
        let (sender, receiver) = channel();
        // A blocked thread must notice the expiry itself, while a task is woken by the event loop.
        let signal = guard.lost_signal();
        let waiter = sender.clone();
        thread::spawn(move || waiter.send(("waiter", signal.wait())));
        let lost = guard.lost_signal().lost();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        thread::spawn(move || sender.send(("task", runtime.block_on(lost))));
        thread::sleep(Duration::from_millis(200)); // Let both waiters block first.
        SUSPENDED_SECS.store(2 * hour.as_secs(), Ordering::SeqCst);
        for _ in 0..2 {
            let (observer, reason) = receiver
                .recv_timeout(Duration::from_secs(30))
                .expect("the loss was not signalled in time");
            assert_eq!(reason, LostReason::Expired, "{observer}");
        }
    }
}
