//! The event loop of a `Locker`, with the code that callers and the background thread run when they
//! own it.
//!
//! Invariants: no thread sleeps or wakes tasks with the core locked, so the core is held for one
//! iteration at a time. A panic in an iteration closes the locker, whichever thread it occurs on:
//! all locks are lost and all waits fail, but the thread continues.

#[cfg(feature = "tokio")]
pub(super) mod runtime_task;

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, MutexGuard, PoisonError},
};

use super::{
    core::{Core, Iteration},
    inbox::Inbox,
    message::Message,
    ownership::{Action, CallerStep, Outcome},
};
use crate::{
    callbacks,
    io::driver::{Poller, clock},
    types::Time,
};

/// The state that all threads and tasks of one `Locker` share: the message queue, and the [`Core`],
/// which holds the engine and the sockets.
pub(crate) struct EventLoop {
    pub(super) inbox: Inbox,
    /// The engine and the sockets, or `None` once the locker is closed.
    core: Mutex<Option<Core>>,
    /// Wakes the runtime task for socket events.
    #[cfg(feature = "tokio")]
    runtime_poller: AssertUnwindSafe<std::sync::OnceLock<crate::io::driver::RuntimePoller>>,
}

impl EventLoop {
    /// Creates the event loop. A caller that runs the loop sleeps on `caller_poller`, and the
    /// background thread sleeps on `poller`.
    pub(super) fn new(core: Core, caller_poller: Poller, poller: &Poller) -> io::Result<Self> {
        let inbox = Inbox::new(caller_poller, poller)?;
        Ok(Self {
            inbox,
            core: Mutex::new(Some(core)),
            #[cfg(feature = "tokio")]
            runtime_poller: AssertUnwindSafe::default(),
        })
    }

    /// Sends a message to the event loop, without running the loop on the calling thread.
    pub(super) fn send(&self, message: Message) {
        if let Some(message) = self.try_inline(message) {
            self.inbox.send(message);
        }
    }

    /// Sends a message to the event loop. If no other thread or task is running the loop, runs it
    /// on this thread until `is_done` returns `true`.
    ///
    /// This method can return before `is_done` is `true`. The caller must then wait for the
    /// message's result itself. That happens in these cases:
    ///
    /// - [`try_inline`](Self::try_inline) handles the message.
    /// - Another thread or task is running the loop, or takes it over.
    /// - The locker closes.
    pub(super) fn send_blocking(&self, message: Message, is_done: impl Fn() -> bool) {
        let message = self.try_inline(message);
        let Some(mut poller) = message.and_then(|message| self.inbox.send_blocking(message)) else {
            return;
        };
        let mut iteration = Iteration::First;
        loop {
            let Some(outcome) = self.iterate(iteration, &is_done) else {
                return self.inbox.release(poller, Outcome::IDLE);
            };
            let step = if is_done() { CallerStep::Release } else { self.inbox.caller_next_step() };
            match step {
                CallerStep::Sleep if !outcome.has_backlog => {
                    poller
                        .sleep((outcome.due != Time::NEVER).then(|| clock::nap_until(outcome.due)));
                }
                CallerStep::Sleep | CallerStep::Run => {}
                CallerStep::Release => return self.inbox.release(poller, outcome),
            }
            iteration = Iteration::Next;
        }
    }

    /// Sends a message whose result a future will await.
    ///
    /// If the event loop is free, this thread may run one iteration of it. That iteration writes
    /// the commands and polls the sockets once, without blocking.
    pub(super) fn send_async(&self, message: Message) {
        let message = self.try_inline(message);
        let Some(poller) = message.and_then(|message| self.inbox.send_async(message)) else {
            return;
        };
        let outcome = self.iterate(Iteration::Single, || false);
        self.inbox.release(poller, outcome.unwrap_or(Outcome::IDLE));
    }

    /// Runs the locker's background thread until the locker is closed.
    pub(super) fn run_background(&self, mut poller: Poller) {
        loop {
            match self.inbox.background_check() {
                Action::Run(_) => match self.iterate(Iteration::Next, || false) {
                    Some(outcome) => self.inbox.background_sleep(&mut poller, Some(outcome)),
                    None => return,
                },
                Action::Wait => self.inbox.background_sleep(&mut poller, None),
                Action::Exit => return,
            }
        }
    }

    /// Handles a message directly on this thread, bypassing the queue, if the message needs no I/O
    /// and the [`Core`]'s mutex is free. Returns the message if it must be queued instead.
    fn try_inline(&self, message: Message) -> Option<Message> {
        let is_candidate = match &message {
            // A request without a deadline makes a single attempt and never joins a local queue.
            Message::Acquire { spec, .. } => spec.deadline.is_some() || spec.is_cached(),
            // The release of a multi-resource lock must not overtake a queued `ReleaseOne`.
            Message::Release(release) => !release.kind.has_many_keys(),
            _ => false,
        };
        if !is_candidate {
            return Some(message);
        }
        let Ok(guard) = self.core.try_lock() else {
            return Some(message);
        };
        let mut message = Some(message);
        let handle =
            |core: &mut Core| Some((core.try_inline(&self.inbox, &mut message), core.is_awaited()));
        let (is_due_earlier, is_awaited) =
            callbacks::defer_wakeups(|| self.with_core(guard, handle))?;
        if message.is_none() {
            self.inbox.after_inline(is_due_earlier, is_awaited);
        }
        message
    }

    /// Locks the [`Core`] and runs one iteration of the event loop. Returns `None` if the locker is
    /// closed.
    fn iterate(&self, iteration: Iteration, is_done: impl Fn() -> bool) -> Option<Outcome> {
        callbacks::defer_wakeups(|| {
            let guard = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            self.with_core(guard, |core| core.iterate(&self.inbox, iteration, &is_done))
        })
    }

    /// Calls `work` on the [`Core`] in `guard`, and closes the locker if `work` panics or returns
    /// `None`. Returns `None` if the locker is closed.
    fn with_core<T>(
        &self,
        mut guard: MutexGuard<'_, Option<Core>>,
        work: impl FnOnce(&mut Core) -> Option<T>,
    ) -> Option<T> {
        let core = guard.as_mut()?;
        if let Ok(Some(done)) = catch_unwind(AssertUnwindSafe(|| work(core))) {
            return Some(done);
        }
        let core = guard.take();
        drop(guard);
        // Close the inbox first, so that a caller woken by the core cannot queue a message that is
        // never handled.
        self.inbox.close();
        core.into_iter().for_each(Core::close);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, thread, time::Duration};

    use super::*;
    use crate::{
        config::Builder,
        io::{
            driver::connect,
            service::{CallerKind, Completion, Handle, Promise},
        },
        testing::Servers,
        types::Stats,
    };

    const LONG: Duration = Duration::from_secs(60);

    fn stats() -> (Message, Arc<Completion<Stats>>) {
        let (promise, answer) = Promise::new();
        (Message::Stats { answer: promise }, answer)
    }

    #[test]
    fn caller_runs_the_loop_alone_and_survives_a_panic_in_it() {
        let servers = Servers::start(1).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let driver = connect::quorum(&config).unwrap();
        let caller_poller = driver.poller().unwrap();
        let mut poller = driver.poller().unwrap();
        let event_loop = EventLoop::new(Core::new(driver, LONG), caller_poller, &poller).unwrap();
        // This test has no background thread, so put the loop in the state in which that thread
        // would leave it.
        let due = clock::now().after(Duration::from_secs(1));
        event_loop.inbox.background_sleep(&mut poller, Some(Outcome { due, ..Outcome::IDLE }));
        let (message, answer) = stats();
        event_loop.send_blocking(message, || answer.is_done());
        assert!(answer.is_done());
        event_loop.send_blocking(Message::Panic, || false);
        assert!(event_loop.inbox.is_closed());
        let (message, answer) = stats();
        event_loop.send_blocking(message, || answer.is_done());
        assert!(answer.wait().is_none());
    }

    #[test]
    fn stalled_owner_does_not_block_other_callers() {
        let servers = Servers::start(3).unwrap();
        let config = Builder::new().nodes(servers.tcp_urls()).parse().unwrap();
        let driver = connect::quorum(&config).unwrap();
        let handle = Handle::start(config, driver).unwrap();
        // Take ownership like a blocking caller, but never run the loop or release it.
        let _caller_poller = loop {
            match handle.event_loop.inbox.send_blocking(stats().0) {
                Some(caller_poller) => break caller_poller,
                None => thread::sleep(Duration::from_millis(1)),
            }
        };
        for caller in [CallerKind::Task, CallerKind::Blocking] {
            let (message, answer) = stats();
            handle.request(message, &answer, caller);
            assert!(answer.wait_for(LONG).is_some());
        }
    }
}
