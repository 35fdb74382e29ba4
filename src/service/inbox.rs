//! The thread-safe message queue of a locker.
//!
//! [`Inbox`] puts [`LoopOwnership`] behind a mutex and performs the wakeups that its methods
//! return, after unlocking. The loop's owner is woken only if it is asleep, so a message that
//! arrives during an iteration costs no system call. The methods without documentation forward to
//! those of the same name on [`LoopOwnership`].

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    task::Waker,
};

use super::{
    message::Message,
    ownership::{Action, CallerStep, LoopOwnership, Wake},
};
use crate::{
    driver::{Poller, PollerWaker},
    types::Time,
};

/// A locker's thread-safe message queue. It also records who owns the event loop, and can wake each
/// possible owner.
pub(super) struct Inbox {
    ownership: Mutex<LoopOwnership<Message, Poller>>,
    /// Wakes the caller that owns the event loop.
    caller: PollerWaker,
    /// Wakes the background thread.
    background: PollerWaker,
    /// Wakes the runtime task. Set when that task first checks for work.
    runtime: OnceLock<Waker>,
}

impl Inbox {
    /// Creates an inbox. It lends `caller_poller` to whichever caller runs the event loop, and
    /// wakes the background thread through `background`.
    pub(super) fn new(caller_poller: Poller, background: PollerWaker) -> io::Result<Self> {
        let caller = caller_poller.waker()?;
        let ownership = Mutex::new(LoopOwnership::new(caller_poller));
        Ok(Self { ownership, caller, background, runtime: OnceLock::new() })
    }

    /// Queues a message, or drops it if the locker is closed.
    pub(super) fn send(&self, message: Message) {
        // Bind the result so that a rejected message is dropped after the mutex is unlocked.
        let enqueued = self.ownership().enqueue(message);
        if let Ok(wake) = enqueued {
            self.wake(wake);
        }
    }

    pub(super) fn after_inline(&self, is_due_earlier: bool, is_awaited: bool) {
        let wake = self.ownership().after_inline(is_due_earlier, is_awaited);
        self.wake(wake);
    }

    /// Queues a blocking caller's message. If this returns a poller, the caller must run the event
    /// loop, sleeping on that poller, and then call [`release`](Self::release).
    pub(super) fn send_blocking(&self, message: Message) -> Option<Poller> {
        let enqueued = self.ownership().enqueue_blocking(message);
        self.finish_enqueue(enqueued)
    }

    /// Queues a message whose result a future will await. If this returns a poller, the caller must
    /// run one iteration of the event loop and then call [`release`](Self::release).
    pub(super) fn send_async(&self, message: Message) -> Option<Poller> {
        let enqueued = self.ownership().enqueue_async(message);
        self.finish_enqueue(enqueued)
    }

    /// Finishes sending a message. If it was queued, wakes the threads that must handle it. If it
    /// was rejected because the locker is closed, drops it.
    ///
    /// Returns a poller if the caller must run the event loop. `self.ownership` must be unlocked.
    fn finish_enqueue(&self, enqueued: Result<(Option<Poller>, Wake), Message>) -> Option<Poller> {
        let (caller_poller, wake) = enqueued.ok()?;
        self.wake(wake);
        caller_poller
    }

    /// Moves the queued messages into `buffer`, which must be empty.
    pub(super) fn take_messages(&self, buffer: &mut VecDeque<Message>) {
        self.ownership().take_messages(buffer);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ownership().is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.ownership().is_closed()
    }

    /// Rejects all further messages and drops those still queued, which wakes their callers without
    /// a result.
    pub(super) fn close(&self) {
        let unread = self.ownership().close();
        self.wake(Wake { caller: true, background: true, runtime: true, watch_sockets: false });
        drop(unread);
    }

    pub(super) fn caller_next_step(&self) -> CallerStep {
        self.ownership().caller_next_step()
    }

    pub(super) fn release(&self, caller_poller: Poller, others_wait: bool, due: Option<Time>) {
        let wake = self.ownership().release(caller_poller, others_wait, due);
        self.wake(wake);
    }

    pub(super) fn background_try_poll(&self, is_awaited: bool, until: Time) -> bool {
        self.ownership().background_try_poll(is_awaited, until)
    }

    pub(super) fn background_try_monitor(&self, until: Time) -> bool {
        self.ownership().background_try_monitor(until)
    }

    pub(super) fn background_check(&self) -> Action {
        let action = self.ownership().background_check();
        if let Action::Run(wake) = action {
            self.wake(wake);
        }
        action
    }

    fn wake(&self, wake: Wake) {
        if wake.caller {
            self.caller.wake();
        }
        if wake.background {
            self.background.wake();
        }
        if wake.watch_sockets {
            self.background.watch_sockets();
        }
        if let Some(runtime) = self.runtime.get().filter(|_| wake.runtime) {
            runtime.wake_by_ref();
        }
    }

    /// Locks the message queue and the ownership state. Each critical section is short and runs no
    /// user code.
    fn ownership(&self) -> MutexGuard<'_, LoopOwnership<Message, Poller>> {
        self.ownership.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(feature = "tokio")]
impl Inbox {
    /// Returns the next action for the runtime task: run the event loop, wait or exit. The task
    /// calls this when it is polled. The first call registers the task and its `waker`.
    pub(super) fn runtime_check(&self, waker: &Waker) -> Action {
        self.runtime.get_or_init(|| {
            self.ownership().attach_runtime();
            waker.clone()
        });
        self.ownership().runtime_check()
    }

    /// Tries to mark the runtime task as idle after it has run an event loop iteration. Returns
    /// `false` if the task must run another iteration.
    ///
    /// The task remains the owner only if callers are still waiting (`others_wait`).
    pub(super) fn runtime_try_idle(&self, others_wait: bool) -> bool {
        let idle = self.ownership().runtime_try_idle(others_wait);
        idle.map(|wake| self.wake(wake)).is_some()
    }

    pub(super) fn detach_runtime(&self) {
        let wake = self.ownership().detach_runtime();
        self.wake(wake);
    }
}
