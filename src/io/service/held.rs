//! The state of a held lock that its guard, its loss signals and the event loop share.
//!
//! A lock's *signal* tells its work to stop, and its *end* makes it invalid. The signal comes with
//! the end at the latest.
//!
//! Invariant: the signal and the end are computed from this state and the clock alone, so a stalled
//! or dead event loop cannot make a lock look valid.

use std::{
    fmt, mem,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use smallvec::SmallVec;

use super::completion::{Completion, Promise};
use crate::{
    callbacks::wake,
    error::{Attempt, ExtendError, LostReason, ReleaseError},
    io::driver::clock,
    redlock::{
        engine::StopTerms,
        rules::ShortTime,
        util::{Slab, ids::Id},
    },
    types::Time,
};

/// The state of a held lock that its guard and the event loop share: the resource name, the
/// validity, the reason why the lock ended, the latest extension results and the release result.
/// The default value is an expired lock.
#[derive(Default)]
pub(crate) struct Held {
    resource: SmallVec<u8, 24>,
    /// End of the lock's validity, in nanoseconds on the monotonic clock, or zero once the lock is
    /// marked as ended. To avoid overstating the validity, it is lowered before a shorter TTL is
    /// sent to the nodes, and raised only after a quorum has confirmed an extension.
    valid_until: AtomicU64,
    /// ID of the process that holds the lock.
    process: u32,
    /// Whether the caller or the event loop has [taken](Self::take) the lock.
    is_taken: AtomicBool,
    /// Whether the guard has returned its lock token. Only the guard uses this flag, and its release
    /// follows all of its borrows, so relaxed ordering is enough.
    is_token_known: AtomicBool,
    state: Mutex<State>,
    changed: Condvar,
    released: Completion<Released>,
}

/// The result of releasing a lock.
pub(crate) type Released = Result<(), ReleaseError>;

/// The promise for the result of releasing a lock.
pub(crate) type Releaser = Promise<Released, Held>;

/// The outcome of a lock's most recent extensions.
#[derive(Clone, Default)]
pub(crate) struct Extensions {
    /// Time at which the event loop last recorded a successful extension, if there was one.
    pub(crate) granted_at: Option<Time>,
    /// The nodes' votes on the latest extension, if it failed. An extension that was never sent
    /// leaves this field unchanged.
    pub(crate) failed: Option<Box<Attempt>>,
    /// The votes that showed the loss of a shared entry, if no extension of this reader has
    /// reported them, and when its validity would have ended.
    denial: Option<(Box<Attempt>, Time)>,
}

/// The part of [`Held`] that changes while the lock is held.
#[derive(Default)]
struct State {
    /// The reason why the lock ended, if it has.
    end: Option<LostReason>,
    /// The reason of a signal that has fired before the end.
    early_signal: Option<LostReason>,
    /// The lock's [`StopTerms`].
    stop_time: ShortTime,
    notice: ShortTime,
    kept_until: Time,
    /// Whether a caller sees that the work still runs, so that even a lost lock must be kept.
    is_attended: bool,
    /// Whether the lock is a term of leadership, which is signalled as soon as the locker closes.
    is_term: bool,
    is_closing: bool,
    /// Whether the holder has asked to hear of waiters, and whether there has been one.
    is_watched: bool,
    is_wanted: bool,
    /// Number of threads that wait for news.
    sleepers: u32,
    /// Allocated by the first future that waits for news.
    futures: Option<Box<Futures>>,
    /// Allocated by the first extension, and kept when the value is recycled.
    extensions: Option<Box<Extensions>>,
}

/// The part of [`State`] that only async work needs.
#[derive(Default)]
struct Futures {
    /// A future that waits for news has an entry from its first poll until it is dropped.
    wakers: Slab<Option<Waker>>,
    /// The time by which any cancelled work has stopped. The release leaves the keys until then.
    stopped_by: Option<Time>,
}

impl State {
    fn set_terms(&mut self, terms: StopTerms) {
        self.stop_time = ShortTime::new(terms.stop_time);
        self.notice = ShortTime::new(terms.notice);
        self.kept_until = terms.kept_until;
    }
}

/// The events of a lock that a signal can wait for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct News {
    pub(crate) signal: Option<LostReason>,
    pub(crate) end: Option<LostReason>,
    pub(crate) is_wanted: bool,
}

/// The key under which a future's waker is registered with a [`Held`].
pub(crate) type WakerId = Id<Option<Waker>>;

impl Held {
    /// Creates a placeholder that stores the name `resource` and counts as an expired lock. A
    /// release uses it to carry that name and to receive the result.
    pub(crate) fn untracked(resource: &[u8]) -> Arc<Self> {
        Arc::new(Self { resource: resource.into(), ..Self::default() })
    }

    /// Reinitializes a recycled `Held` for a new lock. The buffer for the resource name is reused.
    pub(super) fn reset(
        &mut self,
        resource: &[u8],
        valid_until: Time,
        terms: StopTerms,
        process: u32,
    ) {
        self.process = process;
        self.resource.clear();
        self.resource.extend_from_slice_copy(resource);
        *self.valid_until.get_mut() = valid_until.as_nanos();
        *self.is_taken.get_mut() = false;
        *self.is_token_known.get_mut() = false;
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        state.extensions.as_deref_mut().map(mem::take);
        *state = State { extensions: state.extensions.take(), ..State::default() };
        state.set_terms(terms);
        self.released.reset();
    }

    pub(crate) fn resource(&self) -> &[u8] {
        &self.resource
    }

    /// Takes responsibility for releasing the lock. Returns `true` only for the first call.
    ///
    /// The caller takes the lock when it receives the grant, and the event loop when it stops
    /// waiting for that. They must not both release it, because a handoff passes the token to
    /// another holder.
    pub(crate) fn take(&self) -> bool {
        !self.is_taken.swap(true, Ordering::SeqCst)
    }

    pub(super) fn is_taken(&self) -> bool {
        self.is_taken.load(Ordering::SeqCst)
    }

    pub(crate) fn set_token_known(&self) {
        self.is_token_known.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_token_known(&self) -> bool {
        self.is_token_known.load(Ordering::Relaxed)
    }

    pub(crate) fn released(&self) -> &Completion<Released> {
        &self.released
    }

    /// Returns the remaining validity, which is zero once the lock has ended for any reason. The
    /// caller must rule out a `fork`.
    pub(crate) fn validity(&self) -> Duration {
        self.valid_until().since(clock::now())
    }

    /// Returns `true` if this value was inherited across `fork`. Only the parent learns of the
    /// lock's end, so the child must not rely on it. The mutex may also be locked for good there.
    pub(crate) fn is_inherited(&self) -> bool {
        std::process::id() != self.process
    }

    /// Returns why the lock ended, or `None` if it is still valid. The caller must rule out a `fork`.
    pub(crate) fn reason(&self) -> Option<LostReason> {
        self.check(&mut self.lock()).end
    }

    pub(crate) fn news(&self) -> News {
        if self.is_inherited() { News::INHERITED } else { self.check(&mut self.lock()) }
    }

    /// Records that the holder wants to hear of waiters. Returns `true` only for the first call.
    pub(crate) fn begin_watch(&self) -> bool {
        !mem::replace(&mut self.lock().is_watched, true)
    }

    /// Records that another request waits for the lock, unless it has ended.
    pub(super) fn set_wanted(&self) {
        let mut state = self.lock();
        state.is_wanted |= state.end.is_none();
        self.notify(state);
    }

    /// Records that the lock is valid until `until`. Does nothing if the lock has already ended.
    pub(super) fn set_valid_until(&self, until: Time, terms: StopTerms) {
        let mut state = self.lock();
        if state.end.is_none() {
            state.set_terms(terms);
            self.valid_until.store(until.as_nanos(), Ordering::SeqCst);
        }
    }

    /// Records the result of an extension, which may move the end of the validity or end the lock.
    pub(super) fn extended(&self, result: &Result<Time, ExtendError>, terms: StopTerms) {
        match result {
            // A reader has only got its own entry, or a minimum hold was written.
            Ok(until) if *until == self.valid_until() => return,
            Ok(until) => self.set_valid_until(*until, terms),
            Err(error) => {
                if let Some(reason) = error.lost_reason() {
                    self.end(reason);
                }
            }
        }
        let mut state = self.lock();
        let extensions = &mut **state.extensions.get_or_insert_default();
        match result.as_ref().map_err(ExtendError::attempt) {
            Ok(_) => {
                *extensions = Extensions { granted_at: Some(clock::now()), ..Extensions::default() }
            }
            Err(Some(attempt)) => extensions.failed = Some(Box::new(attempt.clone())),
            // An extension that was never sent has no votes to record.
            Err(None) => {}
        }
    }

    /// Keeps the votes on a lost shared entry for this reader's next extension.
    pub(super) fn set_denial(&self, attempt: Box<Attempt>) {
        self.lock().extensions.get_or_insert_default().denial = Some((attempt, self.valid_until()));
    }

    /// Returns those votes as the result of an extension, unless the lock would have expired.
    pub(crate) fn take_denial(&self) -> Option<ExtendError> {
        let mut state = self.lock();
        let extensions = state.extensions.as_mut()?;
        let (attempt, _) = extensions.denial.take().filter(|(_, until)| clock::now() < *until)?;
        extensions.failed = Some(attempt.clone());
        Some(ExtendError::Lost(attempt))
    }

    pub(crate) fn extensions(&self) -> Extensions {
        self.lock().extensions.as_deref().cloned().unwrap_or_default()
    }

    /// Marks the lock as ended, and wakes all threads and tasks that wait for that. If the lock has
    /// already ended, the first reason is kept, unless this one explains a refusal.
    ///
    /// Returns the time by which any cancelled work has stopped.
    pub(crate) fn end(&self, reason: LostReason) -> Option<Time> {
        let mut state = self.lock();
        if matches!(
            (state.end, reason),
            (None, _) | (Some(LostReason::Refused), LostReason::Forced)
        ) {
            state.end = Some(reason);
            self.valid_until.store(0, Ordering::SeqCst);
        }
        let stopped_by = state.futures.as_ref().and_then(|it| it.stopped_by);
        self.notify(state);
        stopped_by
    }

    /// Wakes all threads and tasks that wait for news, because the clock has brought some.
    pub(super) fn wake(&self) {
        self.notify(self.lock());
    }

    /// Wakes all threads and tasks that wait for news.
    #[inline(always)] // Every release calls this, usually with nobody to wake.
    fn notify(&self, mut state: MutexGuard<'_, State>) {
        let wakers = state
            .futures
            .as_mut()
            .map(|it| it.wakers.iter_mut().filter_map(Option::take).collect());
        let has_sleepers = state.sleepers > 0;
        drop(state);
        if has_sleepers {
            self.changed.notify_all();
        }
        wakers.into_iter().for_each(|wakers: Vec<_>| wakers.into_iter().for_each(wake));
    }

    /// Blocks until `select` accepts the news, and returns its result. Returns `None` at `deadline`.
    /// It must accept the end of the lock.
    pub(crate) fn wait<T>(
        &self,
        deadline: Option<Instant>,
        select: fn(News) -> Option<T>,
    ) -> Option<T> {
        if self.is_inherited() {
            return select(News::INHERITED);
        }
        let mut state = self.lock();
        loop {
            let selected = select(self.check(&mut state));
            let remaining =
                deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if selected.is_some() || remaining == Some(Duration::ZERO) {
                return selected;
            }
            // Wake for the notice and the end of the validity even if the event loop is stalled.
            let validity = self.validity();
            let next = validity.checked_sub(state.notice.duration()).unwrap_or(validity);
            let timeout = clock::nap(next.min(remaining.unwrap_or(Duration::MAX)));
            state.sleepers += 1;
            let result = self.changed.wait_timeout(state, timeout);
            (state, _) = result.unwrap_or_else(PoisonError::into_inner);
            state.sleepers -= 1;
        }
    }

    /// Polls for news that `select` accepts, and registers the task's waker under `waker_id`. No
    /// timer is set, so the task relies on the event loop to wake it when the lock expires.
    #[allow(clippy::needless_pass_by_ref_mut)] // matches `Future::poll`
    pub(crate) fn poll<T>(
        &self,
        waker_id: &mut Option<WakerId>,
        context: &mut Context<'_>,
        select: fn(News) -> Option<T>,
    ) -> Poll<T> {
        if self.is_inherited() {
            return select(News::INHERITED).map_or(Poll::Pending, Poll::Ready);
        }
        let mut state = self.lock();
        if let Some(selected) = select(self.check(&mut state)) {
            return Poll::Ready(selected);
        }
        let wakers = &mut state.futures.get_or_insert_default().wakers;
        let waker_id = *waker_id.get_or_insert_with(|| wakers.allocate().0);
        let Some(waker) = wakers.get_mut(waker_id) else {
            return Poll::Pending;
        };
        if waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            return Poll::Pending;
        }
        let earlier = waker.replace(context.waker().clone());
        // Drop the old waker after unlocking. That may drop a task that holds another future for
        // this lock.
        drop(state);
        drop(earlier);
        Poll::Pending
    }

    /// Unregisters the waker of a dropped future.
    pub(crate) fn remove_waker(&self, waker_id: WakerId) {
        let mut state = self.lock();
        let wakers = &mut state.futures.get_or_insert_default().wakers;
        let waker = wakers.get_mut(waker_id).and_then(Option::take);
        wakers.free(waker_id);
        drop(state);
        drop(waker);
    }

    /// Returns the news, first marking the lock as expired if its validity has run out.
    fn check(&self, state: &mut State) -> News {
        let mut notice = None;
        if state.end.is_none() {
            let validity = self.validity();
            if validity.is_zero() {
                state.end = Some(LostReason::Expired);
                self.valid_until.store(0, Ordering::SeqCst);
            } else if validity <= state.notice.duration() {
                notice = Some(LostReason::NotExtended);
            }
        }
        let signal = state.early_signal.or(state.end).or(notice);
        News { signal, end: state.end, is_wanted: state.is_wanted }
    }

    fn valid_until(&self) -> Time {
        Time::from_nanos(self.valid_until.load(Ordering::SeqCst))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// Stopping the work.
impl Held {
    /// Fires the signal of a lock that is still valid, and returns the signal's first reason.
    ///
    /// A notice fires only in this way, when the holder sees it. If an extension succeeds before
    /// that, the work has no reason to stop.
    pub(crate) fn signal(&self, reason: LostReason) -> LostReason {
        if self.is_inherited() {
            return LostReason::Closed;
        }
        let mut state = self.lock();
        if let Some(first) = state.early_signal.or(state.end) {
            return first;
        }
        state.early_signal = Some(reason);
        self.notify(state);
        reason
    }

    pub(super) fn terms(&self) -> StopTerms {
        let State { stop_time, notice, kept_until, .. } = *self.lock();
        StopTerms { stop_time: stop_time.duration(), notice: notice.duration(), kept_until }
    }

    /// Returns `true` if the holder has seen a notice, and nothing shows that its work goes on.
    pub(super) fn is_given_up(&self) -> bool {
        let state = self.lock();
        state.early_signal == Some(LostReason::NotExtended) && !state.is_attended
    }

    /// Returns the reason to report in statistics and telemetry. A lock that is released after a
    /// notice, or because `close` runs out of time, has failed its holder too.
    pub(super) fn outcome(&self) -> Option<LostReason> {
        let mut state = self.lock();
        let News { signal, end, .. } = self.check(&mut state);
        match (signal, end) {
            (Some(LostReason::NotExtended), Some(LostReason::Released)) => signal,
            (Some(LostReason::Closed), Some(LostReason::Released)) if !state.is_term => signal,
            _ => end,
        }
    }

    /// Records that the signal has cancelled the work. A step that it has already sent goes on, so
    /// the keys must stay for the stop time, unless they have expired.
    pub(crate) fn record_cancellation(&self) {
        if !self.is_inherited() && self.reason() != Some(LostReason::Expired) {
            let mut state = self.lock();
            let stopped_by = clock::now().after(state.stop_time.duration());
            state.futures.get_or_insert_default().stopped_by = Some(stopped_by);
        }
    }

    /// Records whether a caller sees the work running. Returns `true` if the lock has been signalled,
    /// so that the event loop may have missed this. The caller must rule out a `fork`.
    pub(crate) fn set_attended(&self, is_attended: bool) -> bool {
        let mut state = self.lock();
        state.is_attended = is_attended;
        self.check(&mut state).signal.is_some()
    }

    pub(super) fn is_attended(&self) -> bool {
        self.lock().is_attended
    }

    /// Makes the signal fire as soon as the locker closes.
    pub(crate) fn set_term(&self) {
        self.change_closing(|state| state.is_term = true);
    }

    /// Records that the locker is closing, which makes the lock wanted.
    pub(super) fn set_closing(&self) {
        self.change_closing(|state| state.is_closing = true);
        self.set_wanted();
    }

    fn change_closing(&self, change: fn(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        if state.is_term && state.is_closing {
            drop(state);
            self.signal(LostReason::Closed);
        }
    }
}

impl News {
    /// What a forked child knows of its parent's lock.
    const INHERITED: Self =
        Self { signal: Some(LostReason::Closed), end: Some(LostReason::Closed), is_wanted: false };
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
            .field("reason", &self.news().signal)
            .finish()
    }
}
