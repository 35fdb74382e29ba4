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
    api::{
        locker::{Acquire, LockGuard, Locker, Lost},
        request::LockRequest,
    },
    error::{AcquireError, LostReason},
    io::service::{Completion, Promise},
};

/// The state machine of one candidate in a leader election. It acquires the lock that `request`
/// describes, holds the lock until it is lost, and starts over.
#[derive(Debug)]
pub(super) struct Campaign {
    request: LockRequest<'static, Locker>,
    state: Mutex<State>,
}

/// The result of one try to become the leader: a term of leadership, or an error. The candidate
/// keeps running for election after every outcome except [`AcquireError::Closed`] and
/// [`AcquireError::Resigned`].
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
    Leading(Lost, Term),
    /// No acquisition is running. The thread that set this stage is about to start one, after it
    /// has unlocked the state mutex.
    Restarting,
    /// The candidate has resigned or the locker is closed. Contains the error that says which.
    Ended(AcquireError),
}

impl Campaign {
    pub(super) fn begin(request: LockRequest<'static, Locker>) -> Arc<Self> {
        let state = Mutex::new(State { stage: Stage::Restarting, waiters: Vec::new() });
        let campaign = Arc::new(Self { request, state });
        campaign.acquire(Duration::ZERO);
        campaign.advance();
        campaign
    }

    /// Withdraws the candidate from the election. This signals its term if it has one, and otherwise
    /// cancels the pending acquisition.
    pub(super) fn resign(&self) {
        if self.is_inherited() {
            return;
        }
        let mut state = self.state();
        if matches!(state.stage, Stage::Ended(_)) {
            return;
        }
        let stage = mem::replace(&mut state.stage, Stage::Ended(AcquireError::Resigned));
        let waiters = mem::take(&mut state.waiters);
        drop(state);
        if let Stage::Leading(_, term) = stage {
            term.guard.held().signal(LostReason::Released);
        }
        waiters.into_iter().for_each(|promise| promise.complete(Err(AcquireError::Resigned)));
    }

    /// Returns `true` in a forked child, where the state's mutex may be locked for good.
    fn is_inherited(&self) -> bool {
        self.request.locker.is_inherited()
    }

    pub(super) fn term(&self) -> Option<Term> {
        if self.is_inherited() { None } else { self.state().stage.term() }
    }

    /// Returns a handle on which the caller can wait for this candidate to be elected. If the
    /// candidate already leads, the handle yields the current term at once. Otherwise it yields the
    /// result of the next acquisition that finishes, or the error that has ended the campaign.
    pub(super) fn outcome(&self) -> Arc<Completion<Outcome>> {
        let (promise, completion) = Promise::new();
        if self.is_inherited() {
            promise.complete(Err(AcquireError::Closed));
            return completion;
        }
        let mut state = self.state();
        match (state.stage.term(), &state.stage) {
            (Some(term), _) => promise.complete(Ok(term)),
            (None, Stage::Ended(error)) => promise.complete(Err(error.clone())),
            (None, _) => {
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
            Stage::Leading(lost, _) => {
                ready!(Pin::new(lost).poll(context));
                let ended = mem::replace(&mut state.stage, Stage::Restarting);
                drop(state);
                drop(ended);
                self.acquire(Duration::ZERO);
            }
            Stage::Restarting | Stage::Ended(_) => return Poll::Pending,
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
                let term = Term::new(guard);
                (Stage::Leading(term.lost_signal().lost(), term.clone()), Ok(term))
            }
            Err(AcquireError::Closed) => {
                (Stage::Ended(AcquireError::Closed), Err(AcquireError::Closed))
            }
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
            Self::Leading(_, term) if term.guard.held().news().signal.is_none() => {
                Some(term.clone())
            }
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
