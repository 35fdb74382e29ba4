//! The task that runs the event loop inside a tokio runtime.
//!
//! The runtime's own reactor wakes the task for socket events, so replies reach other tasks without
//! passing through another thread. The task runs one iteration per poll and blocks only on the
//! locker's mutexes.

use std::{
    pin::Pin,
    sync::{Arc, PoisonError, Weak},
    task::{Context, Poll},
    thread,
};

use tokio::runtime::Handle;

use super::{Action, EventLoop, Iteration};
use crate::io::driver::RuntimePoller;

/// The task owns no file descriptor, because a runtime that is not running never drops it.
struct RuntimeTask {
    event_loop: Weak<EventLoop>,
    /// `true` if the previous poll of this task yielded to other tasks instead of running an
    /// iteration of the event loop.
    has_yielded: bool,
}

/// Spawns the runtime task on `runtime`. The task ends when the locker closes or the runtime shuts
/// down. Until it runs, or if the runtime has no I/O, the background thread does all the work.
pub(crate) fn spawn(event_loop: &Arc<EventLoop>, runtime: &Handle) {
    let event_loop = Arc::downgrade(event_loop);
    let runtime = runtime.clone();
    // Registering can run the panic hook, which may wait for the caller or the loop.
    let thread = thread::Builder::new().name("quorlock-tokio".into());
    drop(thread.spawn(move || {
        if register(&event_loop, &runtime).is_some() {
            drop(runtime.spawn(RuntimeTask { event_loop, has_yielded: false }));
        }
    }));
}

/// Registers the loop's sockets with the reactor of `runtime`. Returns `None` if that fails or the
/// locker is closed.
fn register(event_loop: &Weak<EventLoop>, runtime: &Handle) -> Option<()> {
    let selector = {
        let event_loop = event_loop.upgrade()?;
        let core = event_loop.core.lock().unwrap_or_else(PoisonError::into_inner);
        core.as_ref()?.selector_handle().ok()?
    };
    let poller = RuntimePoller::new(selector, runtime).ok()?;
    event_loop.upgrade()?.runtime_poller.set(poller).ok()
}

impl Future for RuntimeTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(event_loop) = self.event_loop.upgrade() else {
            return Poll::Ready(());
        };
        if !event_loop.runtime_poller.get().is_some_and(|poller| poller.rearm(context)) {
            return Poll::Ready(());
        }
        // Yield once before handling messages. Tasks that were woken together with the sender are
        // probably about to send too, and their commands can then share a write.
        self.has_yielded = !self.has_yielded && !event_loop.inbox.is_empty();
        if self.has_yielded {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match event_loop.inbox.runtime_check(context.waker()) {
            Action::Run(_) => {}
            Action::Wait => return Poll::Pending,
            Action::Exit => return Poll::Ready(()),
        }
        let Some(outcome) = event_loop.iterate(Iteration::InRuntime, || false) else {
            return Poll::Ready(());
        };
        if !event_loop.inbox.runtime_try_idle(outcome) {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for RuntimeTask {
    fn drop(&mut self) {
        if let Some(event_loop) = self.event_loop.upgrade() {
            event_loop.inbox.detach_runtime();
        }
    }
}
