
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use crate::{
    error::ReleaseError,
    service::{Handle, Held, Released},
    telemetry::Step,
};

/// A future that waits for the nodes to confirm a release.
///
/// Returned by [`LockGuard::release_async`] and
/// [`LockRequest::release_async`](crate::LockRequest::release_async). The release starts when the
/// future is created.
///
/// # Cancel safety
///
/// Dropping the future does not cancel the release.
#[derive(Debug)]
#[must_use = "the lock is released all the same, and only the answer says whether it was"]
pub struct Release {
    /// Keeps the locker open until the release has a result.
    _handle: Arc<Handle>,
    held: Arc<Held>,
    step: Step,
}

impl Release {
    pub(super) fn new(handle: Arc<Handle>, held: Arc<Held>, step: Step) -> Self {
        Self { _handle: handle, held, step }
    }

    pub(super) fn wait(mut self) -> Result<(), ReleaseError> {
        let answer = self.held.released().wait();
        self.result(answer)
    }

    /// Ends the telemetry span and returns the release's result. `None` means that the locker is
    /// closed.
    fn result(&mut self, answer: Option<Released>) -> Result<(), ReleaseError> {
        let result = answer.unwrap_or(Err(ReleaseError::Closed));
        self.step.end(&result);
        result
    }
}

impl Future for Release {
    type Output = Result<(), ReleaseError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = self.held.released().poll(context);
        answer.map(|answer| self.result(answer))
    }
}
