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

use super::Term;
use crate::{
    error::AcquireError,
    lock_request::LockRequest,
    locker::{Acquire, LockGuard, Locker, Lost},
    service::{Completion, Promise},
};

/// A candidate's repeated attempts to acquire and hold the lock of `request`.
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
    waiters: Vec<Promise<Outcome>>,
}

#[derive(Debug)]
enum Stage {
    /// The candidate is waiting for the lock.
    Acquiring(Acquire),
    /// The candidate holds the lock and is waiting for its loss.
    Leading(Box<LockGuard>, Lost),
    /// The thread that ran the last step is about to start a new acquisition.
    Restarting,
    /// The candidate has resigned or the locker is closed.
    Ended,
}

impl Campaign {
    pub(super) fn begin(request: LockRequest<'static, Locker>) -> Arc<Self> {
        let state = Mutex::new(State { stage: Stage::Restarting, waiters: Vec::new() });
        let campaign = Arc::new(Self { request, state });
        campaign.acquire(Duration::ZERO);
        campaign.advance();
        campaign
    }

    /// Ends the campaign, which releases the lock or cancels the acquisition.
    pub(super) fn end(&self) {
        let mut state = self.state();
        let (stage, waiters) =
            (mem::replace(&mut state.stage, Stage::Ended), mem::take(&mut state.waiters));
        drop(state);
        drop((stage, waiters));
    }

    pub(super) fn term(&self) -> Option<Term> {
        self.state().stage.term()
    }

    /// Returns a completion that yields the current term if this candidate leads, and the next
    /// outcome otherwise.
    pub(super) fn outcome(&self) -> Arc<Completion<Outcome>> {
        let (promise, completion) = Promise::new();
        let mut state = self.state();
        match state.stage.term() {
            Some(term) => promise.complete(Ok(term)),
            // Dropping the promise signals to the caller that there will be no outcome.
            None if matches!(state.stage, Stage::Ended) => {}
            None => {
                let all = mem::take(&mut state.waiters).into_iter().chain([promise]);
                let (awaited, abandoned): (_, Vec<_>) = all.partition(Promise::is_awaited);
                state.waiters = awaited;
                drop(state);
                drop(abandoned);
            }
        }
        completion
    }

    /// Runs the state machine until it has to wait. The pending future wakes the campaign again.
    fn advance(self: &Arc<Self>) {
        let waker = Waker::from(self.clone());
        while self.step(&mut Context::from_waker(&waker)).is_ready() {}
    }

    /// Polls the current stage. Returns `Ready` if the stage has changed.
    fn step(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        match &mut state.stage {
            Stage::Acquiring(acquire) => {
                let result = ready!(Pin::new(acquire).poll(context));
                self.handle_result(state, result);
            }
            Stage::Leading(_, lost) => {
                ready!(Pin::new(lost).poll(context));
                let lost = mem::replace(&mut state.stage, Stage::Restarting);
                drop(state);
                // Dropping the guard releases any keys that remain on the nodes.
                drop(lost);
                self.acquire(Duration::ZERO);
            }
            Stage::Restarting | Stage::Ended => return Poll::Pending,
        }
        Poll::Ready(())
    }

    /// Handles the result of an acquisition: moves to the next stage and notifies the waiters.
    fn handle_result(
        &self,
        mut state: MutexGuard<'_, State>,
        result: Result<LockGuard, AcquireError>,
    ) {
        let (stage, outcome) = match result {
            Ok(guard) => {
                let (term, lost) = (Term::from_guard(&guard), guard.lost_signal().lost());
                (Stage::Leading(Box::new(guard), lost), Ok(term))
            }
            Err(AcquireError::Closed) => (Stage::Ended, Err(AcquireError::Closed)),
            Err(error) => (Stage::Restarting, Err(error)),
        };
        let should_retry = matches!(stage, Stage::Restarting);
        let previous = mem::replace(&mut state.stage, stage);
        let waiters = mem::take(&mut state.waiters);
        drop(state);
        drop(previous);
        waiters.into_iter().for_each(|promise| promise.complete(outcome.clone()));
        if should_retry {
            self.acquire(RETRY_DELAY);
        }
    }

    /// Starts acquiring the lock after `delay`. Cancels the acquisition if the campaign has ended
    /// in the meantime.
    fn acquire(&self, delay: Duration) {
        let acquire = self.request.clone().delay(delay).acquire_in_own_span();
        let mut state = self.state();
        if matches!(state.stage, Stage::Restarting) {
            state.stage = Stage::Acquiring(acquire);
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
            Self::Leading(guard, _) if guard.is_valid() => Some(Term::from_guard(guard)),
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
const RETRY_DELAY: Duration = Duration::from_secs(1);
