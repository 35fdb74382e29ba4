//! A one-shot channel that carries a result from the event loop to a blocked thread or a future.
//!
//! Invariants: every wait ends, because dropping a [`Promise`] ends the wait without a result. No
//! result is lost if the receiver gives up concurrently: whichever of [`Promise::offer`] and
//! [`Completion::abandon`] runs second returns the result, so its caller can undo it, for example
//! by releasing the lock.

use std::{
    marker::PhantomData,
    mem,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

use crate::callbacks::wake;

/// The sending half of a one-shot channel. `C` is the shared allocation that contains the
/// [`Completion`].
#[derive(Debug)]
pub(crate) struct Promise<T, C: AsRef<Completion<T>> = Completion<T>> {
    pub(super) target: Arc<C>,
    is_completed: bool,
    answer: PhantomData<fn(T)>,
}

/// The receiving half of a one-shot channel. It is completed at most once, and its result is taken
/// at most once.
#[derive(Debug)]
pub(crate) struct Completion<T> {
    state: Mutex<State<T>>,
    done: Condvar,
}

#[derive(Debug)]
enum State<T> {
    Pending(Option<Waiter>),
    /// The receiver's wait has ended. Holds the result, or `None` if the result was already taken,
    /// the receiver stopped waiting or the [`Promise`] was dropped.
    Done(Option<T>),
}

#[derive(Debug)]
enum Waiter {
    Thread,
    Task(Waker),
}

impl<T> Promise<T> {
    pub(crate) fn new() -> (Self, Arc<Completion<T>>) {
        let completion = Arc::<Completion<T>>::default();
        (Self::with_target(&completion), completion)
    }
}

impl<T, C: AsRef<Completion<T>>> Promise<T, C> {
    /// Creates the sender for the [`Completion`] inside `target`. No second sender may be created
    /// until that completion is reset.
    pub(crate) fn with_target(target: &Arc<C>) -> Self {
        Self { target: target.clone(), is_completed: false, answer: PhantomData }
    }

    /// Delivers the result, or drops it if the receiver has abandoned the wait.
    pub(crate) fn complete(self, answer: T) {
        drop(self.offer(answer));
    }

    /// Delivers the result, or returns it if the receiver has abandoned the wait.
    #[must_use = "an undelivered result may need to be undone"]
    pub(crate) fn offer(mut self, answer: T) -> Option<T> {
        self.is_completed = true;
        (*self.target).as_ref().end(Some(answer))
    }

    /// Returns `true` if a receiver may still want the result, because this promise is not the only
    /// reference to its [`Completion`].
    pub(crate) fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.target) > 1
    }

    /// Returns `true` if this promise delivers its result to the [`Completion`] inside `other`.
    pub(crate) fn completes(&self, other: &Arc<C>) -> bool {
        Arc::ptr_eq(&self.target, other)
    }
}

impl<T, C: AsRef<Completion<T>>> Drop for Promise<T, C> {
    fn drop(&mut self) {
        if !self.is_completed {
            (*self.target).as_ref().end(None);
        }
    }
}

impl<T> Completion<T> {
    /// Resets the completion so that it can carry another result.
    pub(super) fn reset(&mut self) {
        *self.state.get_mut().unwrap_or_else(PoisonError::into_inner) = State::Pending(None);
    }

    /// Returns `true` if there is nothing left to wait for: the result was delivered, the sender
    /// was dropped or the receiver stopped waiting.
    pub(crate) fn is_done(&self) -> bool {
        matches!(*self.lock(), State::Done(_))
    }

    /// Blocks until the result arrives, and takes it. Returns `None` if the [`Promise`] was dropped
    /// or the result was already taken.
    pub(crate) fn wait(&self) -> Option<T> {
        let state = self.done.wait_while(self.lock(), State::register_if_pending);
        state.unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Blocks until the result arrives, for at most `timeout`. Returns `None` on timeout, or if the
    /// [`Promise`] was dropped or the result was already taken.
    pub(crate) fn wait_for(&self, timeout: Duration) -> Option<T> {
        let result = self.done.wait_timeout_while(self.lock(), timeout, State::register_if_pending);
        let (mut state, _) = result.unwrap_or_else(PoisonError::into_inner);
        state.take()
    }

    /// Polls for the result. Yields `None` if the [`Promise`] was dropped or the result was already
    /// taken.
    #[allow(clippy::needless_pass_by_ref_mut)] // matches `Future::poll`
    #[inline]
    pub(crate) fn poll(&self, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut state = self.lock();
        match &mut *state {
            State::Pending(Some(Waiter::Task(waker))) if waker.will_wake(context.waker()) => {
                Poll::Pending
            }
            State::Pending(waiter) => {
                *waiter = Some(Waiter::Task(context.waker().clone()));
                Poll::Pending
            }
            State::Done(answer) => Poll::Ready(answer.take()),
        }
    }

    /// Stops waiting for the result. Returns `Ready`, with any result not yet taken, if the wait
    /// had already ended. Otherwise returns `Pending`, and a later [`Promise::offer`] hands the
    /// result back to the sender.
    #[inline]
    pub(crate) fn abandon(&self) -> Poll<Option<T>> {
        let before = mem::replace(&mut *self.lock(), State::Done(None));
        match before {
            State::Pending(_) => Poll::Pending,
            State::Done(answer) => Poll::Ready(answer),
        }
    }

    /// Stores `answer` as the result, wakes the receiver and returns `None`. If the receiver's wait
    /// has already ended, stores nothing and gives `answer` back.
    fn end(&self, answer: Option<T>) -> Option<T> {
        let mut state = self.lock();
        let State::Pending(waiter) = &mut *state else {
            return answer;
        };
        let waiter = waiter.take();
        *state = State::Done(answer);
        drop(state);
        match waiter {
            Some(Waiter::Thread) => self.done.notify_one(),
            Some(Waiter::Task(waker)) => wake(waker),
            // The receiver has not started to wait and will find the result when it does.
            None => {}
        }
        None
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        // A panicking waker leaves the state consistent, so poisoning can be ignored.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Completion<T> {
    fn default() -> Self {
        Self { state: Mutex::new(State::Pending(None)), done: Condvar::new() }
    }
}

impl<T> AsRef<Self> for Completion<T> {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<T> State<T> {
    /// Returns `true` if the result is still pending. In that case, also records that the calling
    /// thread is about to block and must be woken when the result arrives.
    fn register_if_pending(&mut self) -> bool {
        match self {
            Self::Pending(waiter) => {
                *waiter = Some(Waiter::Thread);
                true
            }
            Self::Done(_) => false,
        }
    }

    fn take(&mut self) -> Option<T> {
        match self {
            Self::Pending(_) => None,
            Self::Done(answer) => answer.take(),
        }
    }
}
