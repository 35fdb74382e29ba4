//! A held lock, as its guard, its signals and whoever drives share it: what it is called, until when it may be relied on, why
//! no longer, how its extensions go, and what becomes of its release.
//!
//! Invariant: validity and loss are read from it without asking anybody, so that a driver that is late, or gone,
//! cannot make a lock look alive.

use std::{
    fmt, mem,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use super::completion::{Completion, Promise};
use crate::{
    callbacks::wake,
    driver::clock,
    error::{Attempt, ExtendError, LostReason, ReleaseError},
    redlock::util::{ids::Id, slab::Slab},
    types::time::Time,
};

/// By default it is lost.
#[derive(Default)]
pub(crate) struct Held {
    resource: Vec<u8>,
    /// In the clock's nanoseconds. Only ever read as a promise: it is lowered before, and raised after, the
    /// nodes agree.
    valid_until: AtomicU64,
    end: Mutex<End>,
    ended: Condvar,
    extensions: Mutex<Extensions>,
    released: Completion<Released>,
}

/// What the nodes say to its release.
pub(crate) type Released = Result<(), ReleaseError>;

/// Whoever is to be told that.
pub(crate) type Releaser = Promise<Released, Held>;

/// How they go, as far as nodes have answered.
#[derive(Clone, Default)]
pub(crate) struct Extensions {
    /// When a quorum last granted one.
    pub(crate) granted_at: Option<Time>,
    /// What the nodes have said to the latest one, if it failed.
    pub(crate) failed: Option<Box<Attempt>>,
}

#[derive(Default)]
struct End {
    reason: Option<LostReason>,
    /// How many threads sleep until it has ended.
    sleepers: usize,
    /// One for each future that was polled and is not dropped.
    wakers: Slab<Option<Waker>>,
}

/// Where a future's waker is.
pub(crate) type WakerId = Id<Option<Waker>>;

impl Held {
    /// One that nobody here relies on.
    pub(crate) fn elsewhere(resource: &[u8]) -> Arc<Self> {
        Arc::new(Self { resource: resource.into(), ..Self::default() })
    }

    /// Stands for this lock, whatever it has stood for before.
    pub(super) fn begin(&mut self, resource: &[u8], valid_until: Time) {
        let mut name = mem::take(&mut self.resource);
        name.clear();
        name.extend_from_slice(resource);
        *self =
            Self { resource: name, valid_until: valid_until.as_nanos().into(), ..Self::default() };
    }

    pub(crate) fn resource(&self) -> &[u8] {
        &self.resource
    }

    pub(crate) fn released(&self) -> &Completion<Released> {
        &self.released
    }

    /// Zero once it is lost, for whatever reason.
    pub(crate) fn validity(&self) -> Duration {
        self.valid_until().since(clock::now())
    }

    pub(crate) fn reason(&self) -> Option<LostReason> {
        self.ended(&mut self.lock())
    }

    /// By whoever drives, who knows.
    pub(crate) fn set_valid_until(&self, until: Time) {
        let end = self.lock();
        if end.reason.is_none() {
            self.valid_until.store(until.as_nanos(), Ordering::SeqCst);
        }
    }

    /// An extension is through, by which the lock is valid until then, or lost.
    pub(crate) fn extended(&self, result: &Result<Time, ExtendError>) {
        match result {
            Ok(until) => self.set_valid_until(*until),
            Err(error) => error.loss().into_iter().for_each(|reason| self.end(reason)),
        }
        let mut extensions = self.extensions.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Ok(_) => *extensions = Extensions { granted_at: Some(clock::now()), failed: None },
            Err(error) => {
                // One that was not asked says no more than that the lock is over.
                if let Some(attempt) = error.attempt() {
                    extensions.failed = Some(Box::new(attempt.clone()));
                }
            }
        }
    }

    pub(crate) fn extensions(&self) -> Extensions {
        self.extensions.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Ends it, unless it has ended before.
    pub(crate) fn end(&self, reason: LostReason) {
        let mut end = self.lock();
        if end.reason.is_none() {
            end.reason = Some(reason);
            self.valid_until.store(0, Ordering::SeqCst);
        }
        let wakers: Vec<_> = end.wakers.iter_mut().filter_map(Option::take).collect();
        let is_slept_on = end.sleepers > 0;
        drop(end);
        if is_slept_on {
            self.ended.notify_all();
        }
        wakers.into_iter().for_each(wake);
    }

    /// One wait, for an end or until something changes.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> Option<LostReason> {
        let mut end = self.lock();
        if let Some(reason) = self.ended(&mut end) {
            return Some(reason);
        }
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        // By our own clock, should whoever drives be late.
        let timeout = clock::nap(self.validity().min(left.unwrap_or(Duration::MAX)));
        end.sleepers += 1;
        let result = self.ended.wait_timeout(end, timeout);
        let (mut end, _) = result.unwrap_or_else(PoisonError::into_inner);
        end.sleepers -= 1;
        self.ended(&mut end)
    }

    /// Woken by whoever drives alone: whoever polls has no clock of ours.
    #[allow(clippy::needless_pass_by_ref_mut)] // as `Future::poll` has it
    pub(crate) fn poll(
        &self,
        waker_id: &mut Option<WakerId>,
        context: &mut Context<'_>,
    ) -> Poll<LostReason> {
        let mut end = self.lock();
        if let Some(reason) = self.ended(&mut end) {
            return Poll::Ready(reason);
        }
        let waker_id = *waker_id.get_or_insert_with(|| end.wakers.claim().0);
        let Some(waker) = end.wakers.get_mut(waker_id) else {
            return Poll::Pending;
        };
        if waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            return Poll::Pending;
        }
        let earlier = waker.replace(context.waker().clone());
        // A waker's drop may be a task's, and that may hold another future for this lock.
        drop(end);
        drop(earlier);
        Poll::Pending
    }

    pub(crate) fn forget(&self, waker_id: WakerId) {
        let mut end = self.lock();
        let waker = end.wakers.get_mut(waker_id).and_then(Option::take);
        end.wakers.free(waker_id);
        drop(end);
        drop(waker);
    }

    /// A validity that has passed has ended it, whether or not anybody has said so.
    fn ended(&self, end: &mut End) -> Option<LostReason> {
        if end.reason.is_none() && self.validity().is_zero() {
            end.reason = Some(LostReason::Expired);
            self.valid_until.store(0, Ordering::SeqCst);
        }
        end.reason
    }

    fn valid_until(&self) -> Time {
        Time::from_nanos(self.valid_until.load(Ordering::SeqCst))
    }

    fn lock(&self) -> MutexGuard<'_, End> {
        self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<Completion<Released>> for Held {
    fn as_ref(&self) -> &Completion<Released> {
        &self.released
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("validity", &self.validity())
            .field("reason", &self.reason())
            .finish()
    }
}
