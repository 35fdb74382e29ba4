
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use crate::{
    error::ExtendError,
    service::{Completion, Extended, Held},
    telemetry::Step,
};

/// A future that extends a lock and yields its new validity.
///
/// Returned by [`LockGuard::extend_async`] and [`LockGuard::downgrade_async`]. The extension starts
/// when the future is created.
///
/// # Cancel safety
///
/// Dropping the future does not cancel the extension, which may still take effect.
#[derive(Debug)]
#[must_use = "the lock is extended all the same, and only the answer says for how long"]
pub struct Extend {
    held: Arc<Held>,
    answer: Arc<Completion<Extended>>,
    step: Step,
}

impl Extend {
    pub(super) fn new(held: Arc<Held>, answer: Arc<Completion<Extended>>, step: Step) -> Self {
        Self { held, answer, step }
    }

    pub(super) fn wait(mut self) -> Result<Duration, ExtendError> {
        let answer = self.answer.wait();
        self.validity(answer)
    }

    /// Ends the telemetry span and returns the lock's new validity. A `result` of `None` means that
    /// the locker is closed.
    fn validity(&mut self, answer: Option<Extended>) -> Result<Duration, ExtendError> {
        let result = answer.unwrap_or(Err(ExtendError::Closed));
        self.step.end(&result);
        result.map(|_| self.held.validity())
    }
}

impl Future for Extend {
    type Output = Result<Duration, ExtendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = self.answer.poll(context);
        answer.map(|answer| self.validity(answer))
    }
}
