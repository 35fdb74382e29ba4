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

/// The state machine of one candidate in a leader election. It acquires the lock that `request`
/// describes, holds the lock until it is lost, and starts over.
#[derive(Debug)]
pub(super) struct Campaign {
    request: LockRequest<'static, Locker>,
    state: Mutex<State>,
}

/// The result of one try to become the leader: a term of leadership, or an error. The candidate
/// keeps running for election after every outcome except [`AcquireError::Closed`].
pub(super) type Outcome = Result<Term, AcquireError>;

#[derive(Debug)]
struct State {
    stage: Stage,
    /// Callers that are waiting for this candidate to become the leader or to fail.
    waiters: Vec<Promise<Outcome>>,
}

#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // a campaign has one, inside its own allocation
enum Stage {
    /// The candidate is waiting for the lock.
    Acquiring(Acquire),
    /// The candidate is the leader. It holds the lock and watches for the loss of that lock.
    Leading(Box<LockGuard>, Lost, Term),
    /// No acquisition is running. The thread that set this stage is about to start one, after it
    /// has unlocked the state mutex.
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

    /// Withdraws the candidate from the election. This releases the lock if it is held, and
    /// otherwise cancels the pending acquisition.
    pub(super) fn end(&self) {
        let mut state = self.state();
        let stage = mem::replace(&mut state.stage, Stage::Ended);
        let waiters = mem::take(&mut state.waiters);
        drop(state);
        drop(waiters);
        // The holder of the term can see the loss, and resign, before the campaign has advanced.
        if let Stage::Leading(guard, _, term) = stage
            && guard.lost_signal().is_lost()
        {
            term.keep(*guard);
        }
    }

    pub(super) fn term(&self) -> Option<Term> {
        self.state().stage.term()
    }

    /// Returns a handle on which the caller can wait for this candidate to be elected. If the
    /// candidate already leads, the handle yields the current term at once. Otherwise it yields the
    /// result of the next acquisition that finishes, or no result if the campaign ends first.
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

    /// Returns the error for a caller that stops waiting for this candidate to be elected.
    pub(super) fn timeout_error(&self) -> AcquireError {
        let LockRequest { locker, resource, .. } = &self.request;
        let error = locker.explain_wait(self.request.kind(), resource.as_ref());
        // No request waits for an instant after an acquisition has ended, or the lock was lost.
        error.unwrap_or(AcquireError::DeadlineExceeded(None))
    }

    /// Runs the state machine until it has to wait for the lock to be acquired or lost. The
    /// campaign registers itself as the waker, so this method runs again when that happens.
    fn advance(self: &Arc<Self>) {
        let waker = Waker::from(self.clone());
        while self.step(&mut Context::from_waker(&waker)).is_ready() {}
    }

    /// Polls for the event that the current stage waits for: the result of the acquisition, or the
    /// loss of the lock. Returns `Ready` if the stage has changed.
    fn step(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        match &mut state.stage {
            Stage::Acquiring(acquire) => {
                // The state mutex is held. The next step notices if the guard has already expired.
                let result = ready!(acquire.poll_unchecked(context));
                self.handle_result(state, result);
            }
            Stage::Leading(_, lost, _) => {
                ready!(Pin::new(lost).poll(context));
                let lost = mem::replace(&mut state.stage, Stage::Restarting);
                drop(state);
                if let Stage::Leading(guard, _, term) = lost {
                    term.keep(*guard);
                }
                self.acquire(Duration::ZERO);
            }
            Stage::Restarting | Stage::Ended => return Poll::Pending,
        }
        Poll::Ready(())
    }

    /// Handles the result of an acquisition. Moves to the next stage, and passes the result to the
    /// callers that are waiting for this candidate to be elected.
    fn handle_result(
        &self,
        mut state: MutexGuard<'_, State>,
        result: Result<LockGuard, AcquireError>,
    ) {
        let watch = result.as_ref().ok().map(LockGuard::deferred_watch);
        let (stage, outcome) = match result {
            Ok(guard) => {
                let term = Term::from_guard(&guard);
                let lost = guard.lost_signal().lost();
                (Stage::Leading(Box::new(guard), lost, term.clone()), Ok(term))
            }
            Err(AcquireError::Closed) => (Stage::Ended, Err(AcquireError::Closed)),
            Err(error) => (Stage::Restarting, Err(error)),
        };
        let should_retry = matches!(stage, Stage::Restarting);
        let previous = mem::replace(&mut state.stage, stage);
        let waiters = mem::take(&mut state.waiters);
        drop(state);
        drop(previous);
        if let Some(watch) = watch {
            watch();
        }
        waiters.into_iter().for_each(|promise| promise.complete(outcome.clone()));
        if should_retry {
            self.acquire(RETRY_DELAY);
        }
    }

    /// Starts acquiring the lock after `delay`. Cancels the acquisition if the candidate has
    /// resigned in the meantime.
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
            Self::Leading(guard, _, term) if guard.is_valid() => Some(term.clone()),
            _ => None,
        }
    }
}

impl Wake for Campaign {
    fn wake(self: Arc<Self>) {
        self.advance();
    }
}

/// Delay before retrying a failed acquisition. A candidate waits for the lock without a timeout, so
/// an acquisition fails only on permanent node errors, such as a wrong password. An operator needs
/// time to fix those.
const RETRY_DELAY: Duration = Duration::from_secs(1);
