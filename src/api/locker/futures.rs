//! Futures for acquiring, extending and releasing a lock through a [`Locker`](crate::Locker).
//!
//! The blocking methods create the same futures and call `wait` on them.
//!
//! Invariant: every lock that the event loop grants becomes a guard here, is returned to the event
//! loop when its [`Acquire`] is dropped, or is given up by the event loop because nobody took it.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use super::{budget::Charge, guard::LockGuard};
use crate::{
    api::request::delivery,
    error::{AcquireError, ExtendError, InvalidRequest, LostReason, ReleaseError},
    io::{
        driver::clock,
        service::{
            Acquired, Acquisition, CallerKind, Completion, Extended, Handle, Held, Message,
            Released,
        },
    },
    redlock::{request::Spec, rules::Supervision},
    telemetry::{LockTelemetry, OperationSpan},
};

/// A future that acquires a lock and yields its guard.
///
/// Returned by [`acquire_async`](crate::LockRequest::acquire_async),
/// [`try_acquire_async`](crate::LockRequest::try_acquire_async) and
/// [`adopt_async`](crate::LockRequest::adopt_async).
///
/// The future works on any executor, because the locker performs the I/O. Unlike most futures, it
/// is not lazy: the acquisition starts when the future is created, whether or not it is polled. If
/// the locker is idle, the call that creates the future usually also writes the command to the
/// nodes.
///
/// # Late polling
///
/// The lock's validity runs from the grant, even if the future is not polled. Until the future has
/// yielded its guard, [keep-alive](crate::KeepAlive) holds the lock only for its first TTL.
///
/// The future checks the validity when it is polled. If the lock has ended by then, or has less
/// than the [minimum validity](crate::LockRequest::min_validity), a request whose timeout has not
/// expired releases it and waits for it again. Any other request fails with
/// [`AcquireError::Expired`].
///
/// # Cancel safety
///
/// Dropping the future cancels the acquisition, and a release is sent to every node that may have
/// granted the lock. Cancelling `adopt_async` releases nothing, so the existing lock can still be
/// taken over with its token.
///
/// Dropping does not block, unless the future is the last reference to the locker. In that case the
/// locker [shuts down](crate::Locker#shutdown).
#[derive(Debug)]
#[must_use = "dropping it cancels the acquisition"]
pub struct Acquire {
    handle: Arc<Handle>,
    acquisition: Arc<Acquisition>,
    /// The request's parameters, without the resource name, which `acquisition` stores.
    spec: Spec<'static>,
    charge: Charge,
}

impl Acquire {
    /// Submits the request to the event loop. If `spec` is an error, the future yields that error
    /// and nothing is sent.
    pub(super) fn start(
        handle: &Arc<Handle>,
        spec: Result<Spec<'_>, InvalidRequest>,
        caller: CallerKind,
    ) -> Self {
        let resource = spec.as_ref().map_or(&[][..], |spec| spec.resource);
        let (promise, acquisition) = Acquisition::for_resource(resource);
        let spec = match spec {
            Ok(spec) => {
                let naming = &handle.config().naming;
                let inherits_span = caller != CallerKind::Detached;
                let name = spec.kind.first(spec.resource);
                let telemetry = LockTelemetry::begin(naming, name, clock::now, inherits_span);
                let spec = Spec {
                    resource: &[],
                    supervision: with_expiry_tracking(spec.supervision),
                    ..spec
                };
                let message = Message::Acquire { spec, answer: promise, telemetry };
                handle.request(message, acquisition.answer(), caller);
                spec
            }
            Err(invalid) => {
                promise.complete(Err(AcquireError::InvalidRequest(invalid)));
                Spec::default()
            }
        };
        Self { handle: handle.clone(), acquisition, charge: Charge::new(spec.is_cached()), spec }
    }

    pub(super) fn wait(mut self) -> Result<LockGuard, AcquireError> {
        loop {
            let guard = self.guard(self.acquisition.answer().wait())?;
            if delivery::is_acceptable(&self.spec, guard.held().validity()) {
                return Ok(guard);
            }
            self.retry(guard, CallerKind::Blocking)?;
        }
    }

    /// Polls for the guard without checking its validity. Unlike [`Future::poll`], this never calls
    /// the event loop.
    pub(crate) fn poll_unchecked(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<LockGuard, AcquireError>> {
        self.acquisition.answer().poll(context).map(|result| self.guard(result))
    }

    /// Converts the event loop's result into a guard. `None` means that the locker is closed.
    fn guard(&self, result: Option<Acquired>) -> Result<LockGuard, AcquireError> {
        let granted = result.unwrap_or(Err(AcquireError::Closed))?;
        Ok(LockGuard::new(self.handle.clone(), granted))
    }

    /// Gives up a lock that was delivered too `late`, and starts the request again. Fails if the
    /// request cannot wait any longer.
    #[cold]
    fn retry(&mut self, late: LockGuard, caller: CallerKind) -> Result<(), AcquireError> {
        if late.held().reason() == Some(LostReason::Closed) {
            return Err(AcquireError::Closed);
        }
        let attempt = Box::new(late.attempt().clone());
        match self.spec.token {
            // A failed adoption releases nothing.
            Some(_) => _ = late.into_token(),
            None => drop(late),
        }
        if !delivery::may_retry(&self.spec) {
            return Err(AcquireError::Expired(attempt));
        }
        let spec = Spec { resource: self.acquisition.resource(), ..self.spec };
        *self = Self::start(&self.handle, Ok(spec), caller);
        Ok(())
    }
}

impl Future for Acquire {
    type Output = Result<LockGuard, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        ready!(self.charge.poll_pay(context));
        let guard = ready!(self.poll_unchecked(context))?;
        if delivery::is_acceptable(&self.spec, guard.held().validity()) {
            return Poll::Ready(Ok(guard));
        }
        self.retry(guard, CallerKind::Task)?;
        // Yield instead of looping, so that a request that is always late cannot block its thread.
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        match self.acquisition.answer().abandon() {
            Poll::Pending => {
                self.handle.send(Message::Cancel { acquisition: self.acquisition.clone() });
            }
            // The lock was granted, but the caller never received the guard.
            Poll::Ready(Some(Ok(granted))) if granted.held.take() => {
                self.handle.send(Message::decline(granted));
            }
            Poll::Ready(_) => {}
        }
    }
}

/// Returns `supervision`, changed if necessary so that the engine watches for the lock's expiry
/// even without keep-alive. The guard's `LostSignal` then fires without the holder having to poll.
fn with_expiry_tracking(supervision: Supervision) -> Supervision {
    match supervision {
        Supervision::Holder => Supervision::Engine { keep_alive: None },
        supervision @ Supervision::Engine { .. } => supervision,
    }
}

/// A future that extends a lock and yields its new validity.
///
/// Returned by [`LockGuard::extend_async`] and [`LockGuard::downgrade_async`]. The extension starts
/// when the future is created. The result describes the lock at the time of the last poll, so it is
/// an error if the lock has ended since the extension.
///
/// # Cancel safety
///
/// Dropping the future does not cancel the extension, which may still take effect.
#[derive(Debug)]
#[must_use = "the extension has started, but only this future reports its result"]
pub struct Extend {
    pub(super) held: Arc<Held>,
    pub(super) completion: Arc<Completion<Extended>>,
    pub(super) step: OperationSpan,
}

impl Extend {
    pub(super) fn wait(mut self) -> Result<Duration, ExtendError> {
        let result = self.completion.wait();
        self.finish(result)
    }

    /// Ends the telemetry span and returns the lock's new validity. A `result` of `None` means that
    /// the locker is closed.
    fn finish(&mut self, result: Option<Extended>) -> Result<Duration, ExtendError> {
        let result = match result.unwrap_or(Err(ExtendError::Closed)) {
            Err(ExtendError::Expired) => {
                Err(self.held.take_denial().unwrap_or(ExtendError::Expired))
            }
            result => result,
        };
        let reason = || self.held.reason().unwrap_or(LostReason::Expired);
        let result = delivery::extension_result(result, self.held.validity(), reason);
        self.step.end(&result);
        result
    }
}

impl Future for Extend {
    type Output = Result<Duration, ExtendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.completion.poll(context).map(|result| self.finish(result))
    }
}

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
#[must_use = "the release has started, but only this future reports its result"]
pub struct Release {
    /// Keeps the locker open until the release has a result.
    pub(super) _handle: Arc<Handle>,
    pub(super) held: Arc<Held>,
    pub(super) step: OperationSpan,
}

impl Release {
    pub(super) fn wait(mut self) -> Result<(), ReleaseError> {
        let result = self.held.released().wait();
        self.finish(result)
    }

    /// Ends the telemetry span and returns the release's result. `None` means that the locker is
    /// closed.
    fn finish(&mut self, result: Option<Released>) -> Result<(), ReleaseError> {
        let result = result.unwrap_or(Err(ReleaseError::Closed));
        self.step.end(&result);
        result
    }
}

impl Future for Release {
    type Output = Result<(), ReleaseError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.held.released().poll(context).map(|result| self.finish(result))
    }
}
