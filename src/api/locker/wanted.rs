//! Notification that another request waits for a held lock.

use std::{
    future::{Future, IntoFuture},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use crate::io::service::{Held, News, WakerId};

/// A signal that fires when another request waits for a lock, or its locker begins to
/// [close](crate::Locker::close).
///
/// Returned by [`LockGuard::wanted`](crate::LockGuard::wanted). The signal fires once, and does not
/// reset if the waiter gives up. Awaiting it is the async version of [`wait`](Self::wait).
///
/// Clones observe the same lock and can outlive its guard.
#[doc(alias("contended", "has_waiters"))]
#[derive(Clone, Debug)]
pub struct WantedSignal {
    held: Arc<Held>,
}

/// A future that yields `true` when a lock is wanted, or `false` if the lock ends first.
///
/// Created by awaiting a [`WantedSignal`].
///
/// # Cancel safety
///
/// Dropping the future has no effect on the lock or the signal.
#[derive(Debug)]
#[must_use = "futures do nothing unless you `.await` or poll them"]
pub struct Wanted {
    held: Arc<Held>,
    waker: Option<WakerId>,
}

impl WantedSignal {
    pub(super) fn new(held: Arc<Held>) -> Self {
        Self { held }
    }

    /// Returns `true` if the signal has fired.
    pub fn is_wanted(&self) -> bool {
        self.held.news().is_wanted
    }

    /// Waits until the lock is wanted. Returns `false` if it is lost or released first.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread without a timeout.
    pub fn wait(&self) -> bool {
        self.held.wait(None, outcome) == Some(true)
    }

    /// Waits until the lock is wanted. Returns `false` if it ends or `deadline` passes first.
    ///
    /// # Blocking
    ///
    /// Blocks the current thread until `deadline` at the latest.
    pub fn wait_until(&self, deadline: Instant) -> bool {
        self.held.wait(Some(deadline), outcome) == Some(true)
    }
}

impl IntoFuture for WantedSignal {
    type Output = bool;
    type IntoFuture = Wanted;

    fn into_future(self) -> Wanted {
        Wanted { held: self.held, waker: None }
    }
}

impl Future for Wanted {
    type Output = bool;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<bool> {
        let Self { held, waker } = self.get_mut();
        held.poll(waker, context, outcome)
    }
}

impl Drop for Wanted {
    fn drop(&mut self) {
        self.waker.into_iter().for_each(|waker| self.held.remove_waker(waker));
    }
}

fn outcome(news: News) -> Option<bool> {
    (news.is_wanted || news.signal.is_some()).then_some(news.is_wanted)
}
