//! Futures for acquiring, extending and releasing a lock through a [`Locker`](crate::Locker).
//!
//! The blocking methods create the same futures and call `wait` on them.
//!
//! Invariant: every lock that the event loop grants either becomes a guard here or is returned to
//! the event loop when its [`Acquire`] is dropped.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use super::guard::LockGuard;
use crate::{
    driver::clock,
    error::{AcquireError, InvalidRequest},
    redlock::{request::Spec, rules::keep_alive::Care},
    service::{Acquired, Acquisition, Asker, Handle, Message},
    telemetry::Trail,
};

/// A future that acquires a lock and yields its guard.
///
/// Returned by [`acquire_async`](crate::LockRequest::acquire_async),
/// [`try_acquire_async`](crate::LockRequest::try_acquire_async) and
/// [`adopt_async`](crate::LockRequest::adopt_async).
///
/// The future works on any executor, because the locker performs the I/O. Unlike most futures, it
/// is not lazy: the acquisition starts when the future is created, whether or not it is polled. The
/// call that creates it writes to the nodes, unless another thread is about to do so.
///
/// # Cancel safety
///
/// Dropping the future cancels the acquisition and does not block. A release follows the acquire
/// command to every node that may have granted the lock. A cancelled adoption releases nothing, so
/// the lock can still be adopted with its token.
#[derive(Debug)]
#[must_use = "dropping it cancels the acquisition"]
pub struct Acquire {
    handle: Arc<Handle>,
    acquisition: Arc<Acquisition>,
}

impl Acquire {
    /// Submits the request to the event loop. If `spec` is an error, the future yields that error
    /// and nothing is sent.
    pub(super) fn start(
        handle: &Arc<Handle>,
        spec: Result<Spec<'_>, InvalidRequest>,
        by: Asker,
    ) -> Self {
        let resource = spec.as_ref().map_or(&[][..], |spec| spec.resource);
        let (answer, acquisition) = Acquisition::of(resource);
        match spec {
            Ok(spec) => {
                let (naming, is_part) = (&handle.config().naming, by != Asker::Apart);
                let name = spec.kind.first(spec.resource);
                let trail = Trail::begin(naming, name, clock::now, is_part);
                let spec = Spec { resource: &[], care: watched(spec.care), ..spec };
                let message = Message::Acquire { spec, answer, trail };
                handle.ask(message, acquisition.answer(), by);
            }
            Err(invalid) => answer.complete(Err(AcquireError::InvalidRequest(invalid))),
        }
        Self { handle: handle.clone(), acquisition }
    }

    pub(super) fn wait(self) -> Result<LockGuard, AcquireError> {
        self.guard(self.acquisition.answer().wait())
    }

    /// Converts the event loop's result into a guard. `None` means that the locker is closed.
    fn guard(&self, answer: Option<Acquired>) -> Result<LockGuard, AcquireError> {
        let granted = answer.unwrap_or(Err(AcquireError::Closed))?;
        Ok(LockGuard::new(self.handle.clone(), granted))
    }
}

impl Future for Acquire {
    type Output = Result<LockGuard, AcquireError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.acquisition.answer().poll(context).map(|answer| self.guard(answer))
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        match self.acquisition.answer().abandon() {
            Poll::Pending => {
                self.handle.send(Message::Cancel { acquisition: self.acquisition.clone() });
            }
            // The lock was granted, but the caller never received the guard.
            Poll::Ready(Some(Ok(granted))) => self.handle.send(Message::decline(granted)),
            Poll::Ready(_) => {}
        }
    }
}

/// Makes the engine track the lock's expiry even without keep-alive, so that the guard's lost
/// signal fires without the holder having to poll.
fn watched(care: Care) -> Care {
    match care {
        Care::Holder => Care::Engine { keep_alive: None },
        care @ Care::Engine { .. } => care,
    }
}
