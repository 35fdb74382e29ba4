//! One answer on its way from the core to whoever waits for it, in a thread or as a future.
//!
//! Invariants: nobody who waits is forgotten. A promise that is dropped, however that came about, ends the wait
//! without an answer. And no answer is lost between the two sides: whichever comes last to an answer that nobody
//! waits for any more has it in hand, and can undo what it stands for.

mod spares;

use std::{
    marker::PhantomData,
    mem,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::Duration,
};

pub(super) use self::spares::Spares;
use crate::callbacks::wake;

/// The side that answers.
#[derive(Debug)]
pub(crate) struct Promise<T, C: AsRef<Completion<T>> = Completion<T>> {
    /// What has room for the answer.
    pub(super) to: Arc<C>,
    is_kept: bool,
    answer: PhantomData<fn(T)>,
}

/// The side that waits. Completed at most once, and taken at most once.
#[derive(Debug)]
pub(crate) struct Completion<T> {
    state: Mutex<State<T>>,
    done: Condvar,
}

#[derive(Debug)]
enum State<T> {
    Pending(Option<Waiter>),
    /// With the answer, unless that was taken, is no longer wanted, or is never to come.
    Over(Option<T>),
}

#[derive(Debug)]
enum Waiter {
    Thread,
    Task(Waker),
}

impl<T> Promise<T> {
    pub(crate) fn new() -> (Self, Arc<Completion<T>>) {
        let completion = Arc::<Completion<T>>::default();
        (Self::to(&completion), completion)
    }
}

impl<T, C: AsRef<Completion<T>>> Promise<T, C> {
    /// The only one, until there is room for another answer.
    pub(crate) fn to(to: &Arc<C>) -> Self {
        Self { to: to.clone(), is_kept: false, answer: PhantomData }
    }

    /// Gives the answer to whoever waits. Where nobody does any more it is dropped.
    pub(crate) fn complete(self, answer: T) {
        drop(self.offer(answer));
    }

    /// The same for an answer that somebody must have: where nobody waits any more it comes back.
    #[must_use = "nobody else has it"]
    pub(crate) fn offer(mut self, answer: T) -> Option<T> {
        self.is_kept = true;
        (*self.to).as_ref().end(Some(answer))
    }

    /// Whether anybody still has the other side.
    pub(crate) fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.to) > 1
    }

    /// Whether this is the other side of it.
    pub(crate) fn is_to(&self, other: &Arc<C>) -> bool {
        Arc::ptr_eq(&self.to, other)
    }
}

impl<T, C: AsRef<Completion<T>>> Drop for Promise<T, C> {
    fn drop(&mut self) {
        if !self.is_kept {
            (*self.to).as_ref().end(None);
        }
    }
}

impl<T> Completion<T> {
    /// Has room for another answer, now that nobody has to do with the last one any more.
    pub(super) fn renew(&mut self) {
        *self.state.get_mut().unwrap_or_else(PoisonError::into_inner) = State::default();
    }

    /// Whether the answer is there, or there will be none.
    pub(crate) fn is_over(&self) -> bool {
        !self.lock().is_pending()
    }

    /// Blocks until the answer is there. `None` if it was taken before, or there will be none.
    pub(crate) fn wait(&self) -> Option<T> {
        let state = self.done.wait_while(self.lock(), State::is_slept_on);
        state.unwrap_or_else(PoisonError::into_inner).take()
    }

    /// As [`wait`](Self::wait), at most for `timeout`.
    pub(crate) fn wait_for(&self, timeout: Duration) -> Option<T> {
        let result = self.done.wait_timeout_while(self.lock(), timeout, State::is_slept_on);
        let (mut state, _) = result.unwrap_or_else(PoisonError::into_inner);
        state.take()
    }

    /// As [`wait`](Self::wait), for a task.
    #[allow(clippy::needless_pass_by_ref_mut)] // as `Future::poll` has it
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
            State::Over(answer) => Poll::Ready(answer.take()),
        }
    }

    /// Nobody waits any more. Gives back an answer that was there; while it is pending, whoever gives it gets it back.
    pub(crate) fn abandon(&self) -> Poll<Option<T>> {
        let before = mem::replace(&mut *self.lock(), State::Over(None));
        match before {
            State::Pending(_) => Poll::Pending,
            State::Over(answer) => Poll::Ready(answer),
        }
    }

    /// Only the first end counts. The answer of another comes back.
    fn end(&self, answer: Option<T>) -> Option<T> {
        let mut state = self.lock();
        let State::Pending(waiter) = &mut *state else {
            return answer;
        };
        let waiter = waiter.take();
        *state = State::Over(answer);
        drop(state);
        match waiter {
            Some(Waiter::Thread) => self.done.notify_one(),
            Some(Waiter::Task(waker)) => wake(waker),
            // Whoever comes will find it.
            None => {}
        }
        None
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        // A waker that panics leaves the state as it was meant to be.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Completion<T> {
    fn default() -> Self {
        Self { state: Mutex::default(), done: Condvar::new() }
    }
}

impl<T> AsRef<Self> for Completion<T> {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<T> Default for State<T> {
    fn default() -> Self {
        Self::Pending(None)
    }
}

impl<T> State<T> {
    fn is_pending(&self) -> bool {
        matches!(self, Self::Pending(_))
    }

    /// For a thread that sleeps for as long as it is pending.
    fn is_slept_on(&mut self) -> bool {
        match self {
            Self::Pending(waiter) => {
                *waiter = Some(Waiter::Thread);
                true
            }
            Self::Over(_) => false,
        }
    }

    fn take(&mut self) -> Option<T> {
        match self {
            Self::Pending(_) => None,
            Self::Over(answer) => answer.take(),
        }
    }
}
