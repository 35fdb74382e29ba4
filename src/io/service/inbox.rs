//! The thread-safe message queue of a locker.
//!
//! [`Inbox`] puts [`LoopOwnership`] behind a mutex and performs the wakeups that its methods
//! return, after unlocking. The loop's owner is woken only if it is asleep, so a message that
//! arrives during an iteration costs no system call. The methods without documentation forward to
//! those of the same name on [`LoopOwnership`].
//!
//! The background thread's alarm changes under the same mutex, so that an older change cannot undo
//! a newer one.

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    task::Waker,
};

use super::{
    message::Message,
    ownership::{Action, CallerStep, LoopOwnership, Outcome, Wake},
};
use crate::{
    io::driver::{Alarm, Poller, PollerWaker, WakeOn, clock},
    types::Time,
};

/// A locker's thread-safe message queue. It also records who owns the event loop, and can wake each
/// possible owner.
pub(super) struct Inbox {
    state: Mutex<State>,
    /// Wakes the caller that owns the event loop.
    caller: PollerWaker,
    /// Wakes the background thread.
    background: PollerWaker,
    /// Wakes the runtime task. Set when that task first checks for work.
    runtime: OnceLock<Waker>,
}

struct State {
    ownership: Ownership,
    /// Ends the background thread's sleep.
    alarm: Alarm,
}

type Ownership = LoopOwnership<Message, Poller>;

#[allow(clippy::result_large_err)] // Boxing a message would allocate.
impl Inbox {
    /// Creates an inbox. It lends `caller_poller` to whichever caller runs the event loop. The
    /// background thread sleeps on `poller`.
    pub(super) fn new(caller_poller: Poller, poller: &Poller) -> io::Result<Self> {
        let caller = caller_poller.waker()?;
        let background = poller.waker()?;
        let ownership = LoopOwnership::new(caller_poller);
        let state = Mutex::new(State { ownership, alarm: Alarm::new(poller)? });
        Ok(Self { state, caller, background, runtime: OnceLock::new() })
    }

    /// Queues a message, or drops it if the locker is closed.
    pub(super) fn send(&self, message: Message) {
        let enqueued = self.update(|ownership, now| ownership.enqueue(now, message));
        if let Ok(wake) = enqueued {
            self.wake(wake);
        }
    }

    pub(super) fn after_inline(&self, is_due_earlier: bool, is_awaited: bool) {
        let wake =
            self.update(|ownership, now| ownership.after_inline(now, is_due_earlier, is_awaited));
        self.wake(wake);
    }

    /// Queues a blocking caller's message. If this returns a poller, the caller must run the event
    /// loop, sleeping on that poller, and then call [`release`](Self::release).
    pub(super) fn send_blocking(&self, message: Message) -> Option<Poller> {
        let enqueued = self.update(|ownership, now| ownership.enqueue_blocking(now, message));
        self.finish_enqueue(enqueued)
    }

    /// Queues a message whose result a future will await. If this returns a poller, the caller must
    /// run one iteration of the event loop and then call [`release`](Self::release).
    pub(super) fn send_async(&self, message: Message) -> Option<Poller> {
        let enqueued = self.update(|ownership, now| ownership.enqueue_async(now, message));
        self.finish_enqueue(enqueued)
    }

    /// Finishes sending a message. If it was queued, wakes the threads that must handle it. If it
    /// was rejected because the locker is closed, drops it.
    ///
    /// Returns a poller if the caller must run the event loop. `self.state` must be unlocked.
    fn finish_enqueue(&self, enqueued: Result<(Option<Poller>, Wake), Message>) -> Option<Poller> {
        let (caller_poller, wake) = enqueued.ok()?;
        self.wake(wake);
        caller_poller
    }

    /// Moves the queued messages into `buffer`, which must be empty.
    pub(super) fn take_messages(&self, buffer: &mut VecDeque<Message>) {
        self.lock().ownership.take_messages(buffer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().ownership.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.lock().ownership.is_closed()
    }

    /// Rejects all further messages and drops those still queued, which wakes their callers without
    /// a result.
    pub(super) fn close(&self) {
        let unread = self.lock().ownership.close();
        self.wake(Wake { caller: true, background: true, runtime: true });
        drop(unread);
    }

    pub(super) fn caller_next_step(&self) -> CallerStep {
        self.update(Ownership::caller_next_step)
    }

    pub(super) fn release(&self, caller_poller: Poller, outcome: Outcome) {
        let wake = self.update(|ownership, now| ownership.release(now, caller_poller, outcome));
        self.wake(wake);
    }

    /// Puts the background thread to sleep on `poller`, unless it has work. `outcome` is that of
    /// the thread's iteration, if it has just run one.
    pub(super) fn background_sleep(&self, poller: &mut Poller, outcome: Option<Outcome>) {
        let mut state = self.lock();
        let now = clock::now();
        if let Some(outcome) = outcome {
            state.ownership.background_try_sleep(now, outcome);
        }
        let Some(condition) = state.ownership.alarm() else {
            return;
        };
        let timeout = state.alarm.prepare(now, condition);
        drop(state);
        match condition {
            WakeOn::Time(_) => poller.wait(timeout),
            WakeOn::EventOr(_) => poller.sleep(timeout),
        }
    }

    pub(super) fn background_check(&self) -> Action {
        let action = self.update(Ownership::background_check);
        if let Action::Run(wake) = action {
            self.wake(wake);
        }
        action
    }

    /// Calls `change` with the current time, and adjusts the background thread's alarm.
    fn update<T>(&self, change: impl FnOnce(&mut Ownership, Time) -> T) -> T {
        let mut state = self.lock();
        let now = clock::now();
        let before = state.ownership.alarm();
        let result = change(&mut state.ownership, now);
        if let Some(condition) = state.ownership.alarm()
            && Some(condition) != before
            && state.alarm.change(now, condition)
        {
            drop(state);
            self.background.wake();
        }
        result
    }

    fn wake(&self, wake: Wake) {
        if wake.caller {
            self.caller.wake();
        }
        if wake.background {
            self.background.wake();
        }
        if wake.runtime
            && let Some(runtime) = self.runtime.get()
        {
            runtime.wake_by_ref();
        }
    }

    /// Locks the message queue and the ownership state. Each critical section is short and runs no
    /// user code.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(feature = "tokio")]
impl Inbox {
    /// Returns the next action for the runtime task: run the event loop, wait or exit. The task
    /// calls this when it is polled. The first call registers the task and its `waker`.
    pub(super) fn runtime_check(&self, waker: &Waker) -> Action {
        self.runtime.get_or_init(|| {
            self.lock().ownership.attach_runtime();
            waker.clone()
        });
        self.lock().ownership.runtime_check()
    }

    /// Tries to mark the runtime task as idle after it has run an event loop iteration. Returns
    /// `false` if the task must run another iteration.
    pub(super) fn runtime_try_idle(&self, outcome: Outcome) -> bool {
        let idle = self.update(|ownership, now| ownership.runtime_try_idle(now, outcome));
        idle.map(|wake| self.wake(wake)).is_some()
    }

    pub(super) fn detach_runtime(&self) {
        let wake = self.lock().ownership.detach_runtime();
        self.wake(wake);
    }
}
