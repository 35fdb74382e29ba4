//! The state machine behind a [`Leader`](super::Leader): acquire the lock, hold it until it is
//! lost, and repeat.
//!
//! A campaign needs no thread or executor. It is its own waker, so the thread that wakes it also
//! polls it.
//!
//! Invariant: never wake a waiter or call the locker while the state mutex is held, because either
//! can re-enter the campaign.

use std::{
    future::Future,
    mem,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker, ready},
    time::Duration,
};

use super::term::Term;
use crate::{
    error::AcquireError,
    lock_request::LockRequest,
    locker::{Acquire, LockGuard, Locker, Lost},
    service::{Completion, Promise},
};

#[derive(Debug)]
pub(super) struct Campaign {
    request: LockRequest<'static, Locker>,
    state: Mutex<State>,
}

/// The result of one acquisition. The campaign continues after every outcome except
/// [`AcquireError::Closed`].
pub(super) type Outcome = Result<Term, AcquireError>;

#[derive(Debug)]
struct State {
    stage: Stage,
    /// Callers that are waiting for the next outcome.
    waiting: Vec<Promise<Outcome>>,
}

#[derive(Debug)]
enum Stage {
    Asking(Acquire),
    Leading(Box<LockGuard>, Lost),
    /// The thread that ran the last step is about to start a new acquisition.
    Between,
    /// The candidate has resigned or the locker is closed.
    Over,
}

impl Campaign {
    pub(super) fn begin(request: LockRequest<'static, Locker>) -> Arc<Self> {
        let state = Mutex::new(State { stage: Stage::Between, waiting: Vec::new() });
        let campaign = Arc::new(Self { request, state });
        campaign.ask(Duration::ZERO);
        campaign.advance();
        campaign
    }

    pub(super) fn end(&self) {
        let mut state = self.state();
        let (stage, waiting) =
            (mem::replace(&mut state.stage, Stage::Over), mem::take(&mut state.waiting));
        drop(state);
        drop((stage, waiting));
    }

    pub(super) fn term(&self) -> Option<Term> {
        self.state().stage.term()
    }

    /// Returns a completion that yields the current term if this candidate leads, and the next
    /// outcome otherwise.
    pub(super) fn outcome(&self) -> Arc<Completion<Outcome>> {
        let (promise, answer) = Promise::new();
        let mut state = self.state();
        match state.stage.term() {
            Some(term) => promise.complete(Ok(term)),
            // Dropping the promise signals to the caller that there will be no outcome.
            None if matches!(state.stage, Stage::Over) => {}
            None => {
                let all = mem::take(&mut state.waiting).into_iter().chain([promise]);
                let (awaited, forgotten): (_, Vec<_>) = all.partition(Promise::is_awaited);
                state.waiting = awaited;
                drop(state);
                drop(forgotten);
            }
        }
        answer
    }

    /// Runs the state machine until it has to wait. The pending future wakes the campaign again.
    fn advance(self: &Arc<Self>) {
        let waker = Waker::from(self.clone());
        while self.step(&mut Context::from_waker(&waker)).is_ready() {}
    }

    fn step(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        match &mut state.stage {
            Stage::Asking(acquire) => {
                let result = ready!(Pin::new(acquire).poll(context));
                self.settled(state, result);
            }
            Stage::Leading(_, lost) => {
                ready!(Pin::new(lost).poll(context));
                let lost = mem::replace(&mut state.stage, Stage::Between);
                drop(state);
                // Dropping the guard releases any keys that remain on the nodes.
                drop(lost);
                self.ask(Duration::ZERO);
            }
            Stage::Between | Stage::Over => return Poll::Pending,
        }
        Poll::Ready(())
    }

    fn settled(&self, mut state: MutexGuard<'_, State>, result: Result<LockGuard, AcquireError>) {
        let (stage, outcome) = match result {
            Ok(guard) => {
                let (term, lost) = (Term::of(&guard), guard.lost_signal().lost());
                (Stage::Leading(Box::new(guard), lost), Ok(term))
            }
            Err(AcquireError::Closed) => (Stage::Over, Err(AcquireError::Closed)),
            Err(error) => (Stage::Between, Err(error)),
        };
        let is_to_ask = matches!(stage, Stage::Between);
        let asked = mem::replace(&mut state.stage, stage);
        let waiting = mem::take(&mut state.waiting);
        drop(state);
        drop(asked);
        waiting.into_iter().for_each(|promise| promise.complete(outcome.clone()));
        if is_to_ask {
            self.ask(REST);
        }
    }

    /// Starts acquiring the lock after `delay`. Cancels the acquisition if the campaign has ended
    /// in the meantime.
    fn ask(&self, rest: Duration) {
        let acquire = self.request.clone().rest(rest).acquire_apart();
        let mut state = self.state();
        if matches!(state.stage, Stage::Between) {
            state.stage = Stage::Asking(acquire);
        } else {
            drop(state);
            drop(acquire);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stage {
    fn term(&self) -> Option<Term> {
        match self {
            Self::Leading(guard, _) if guard.is_valid() => Some(Term::of(guard)),
            _ => None,
        }
    }
}

impl Wake for Campaign {
    fn wake(self: Arc<Self>) {
        self.advance();
    }
}

/// Delay before retrying a failed acquisition. A campaign has no timeout, so it fails only on
/// permanent node errors, which take an operator time to fix.
const REST: Duration = Duration::from_secs(1);
