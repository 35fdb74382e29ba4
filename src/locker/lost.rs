//! Notification that a held lock has been lost.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use crate::{
    error::LostReason,
    service::{Held, WakerId},
};

/// A signal that fires when a lock is lost.
///
/// Returned by [`LockGuard::lost_signal`](crate::LockGuard::lost_signal). The signal fires once and
/// never resets. It fires at the first of these events:
///
/// - The lock's validity ends, according to the local clock.
/// - A quorum of nodes reports that it does not hold the lock.
/// - The lock is released.
/// - The locker is closed or fails.
///
/// The signal does not depend on any reply. If every node is unreachable, it fires when the
/// validity ends.
///
/// Clones observe the same lock and can outlive its guard.
#[doc(alias("CancellationToken", "on_lost"))]
#[derive(Clone, Debug)]
pub struct LostSignal {
    held: Arc<Held>,
}

/// A future that completes when a lock is lost.
///
/// Returned by [`LostSignal::lost`].
#[derive(Debug)]
#[must_use = "it tells of the loss only whoever waits for it"]
pub struct Lost {
    held: Arc<Held>,
    /// Key of this future's waker in `held`. `None` until a waker is registered.
    waker: Option<WakerId>,
}

impl LostSignal {
    pub(super) fn new(held: Arc<Held>) -> Self {
        Self { held }
    }

    /// Returns `true` if the lock has been lost.
    pub fn is_lost(&self) -> bool {
        self.reason().is_some()
    }

    /// Returns the reason why the lock was lost, or `None` if it is still held.
    pub fn reason(&self) -> Option<LostReason> {
        self.held.reason()
    }

    /// Waits until the lock is lost, and returns the reason.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread without a timeout.
    pub fn wait(&self) -> LostReason {
        loop {
            if let Some(reason) = self.held.wait(None) {
                return reason;
            }
        }
    }

    /// Waits until the lock is lost or `deadline` passes.
    ///
    /// Returns the reason for the loss, or `None` if the lock is still held at the deadline.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread until `deadline` at the latest.
    pub fn wait_until(&self, deadline: Instant) -> Option<LostReason> {
        loop {
            let reason = self.held.wait(Some(deadline));
            if reason.is_some() || Instant::now() >= deadline {
                return reason;
            }
        }
    }

    /// Returns a future that completes when the lock is lost.
    ///
    /// The future works on any executor.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect on the lock or the signal.
    pub fn lost(&self) -> Lost {
        Lost { held: self.held.clone(), waker: None }
    }
}

impl Future for Lost {
    type Output = LostReason;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<LostReason> {
        let Self { held, waker } = self.get_mut();
        held.poll(waker, context)
    }
}

impl Drop for Lost {
    fn drop(&mut self) {
        if let Some(waker) = self.waker {
            self.held.forget(waker);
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

    use crate::{Locker, LostReason, driver::clock::SUSPENDED_SECS, testing::Server};

    /// Reruns itself in a child process, because the simulated suspend moves the clock for every
    /// test in the process.
    #[test]
    fn a_lock_that_ended_while_the_machine_was_suspended_is_lost_when_that_wakes() {
        const APART: &str = "QUORLOCK_TEST_APART";
        if std::env::var_os(APART).is_none() {
            let mut again = Command::new(std::env::current_exe().unwrap());
            let output = again.arg("is_lost_when_that_wakes").env(APART, "1").output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success() && text.contains("1 passed"), "{text}");
            return;
        }
        let server = Server::start().unwrap();
        let locker = Locker::connect([server.tcp_url()]).unwrap();
        let hour = Duration::from_secs(3600);
        let guard = locker.lock("r").ttl(hour).try_acquire().unwrap();
        let (sender, heard) = channel();
        // A blocked thread must notice the expiry itself, while a task is woken by the event loop.
        let (signal, waiter) = (guard.lost_signal(), sender.clone());
        thread::spawn(move || waiter.send(("waiter", signal.wait())));
        let lost = guard.lost_signal().lost();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        thread::spawn(move || sender.send(("task", runtime.block_on(lost))));
        thread::sleep(Duration::from_millis(200)); // They sleep by now.
        SUSPENDED_SECS.store(2 * hour.as_secs(), Ordering::SeqCst);
        for _ in 0..2 {
            let (who, reason) = heard.recv_timeout(Duration::from_secs(30)).expect("it is late");
            assert_eq!(reason, LostReason::Expired, "{who}");
        }
    }
}
