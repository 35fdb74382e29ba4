//! The task that runs the event loop inside a tokio runtime.
//!
//! The runtime's own reactor wakes the task for socket events, so replies reach other tasks without
//! passing through another thread. The task runs one iteration per poll and blocks only on the
//! locker's mutexes.

use std::{
    pin::Pin,
    sync::{Arc, PoisonError},
    task::{Context, Poll},
};

use tokio::runtime::Handle;

use super::{Action, EventLoop, Iteration};
use crate::driver::RuntimePoller;

struct RuntimeTask {
    event_loop: Arc<EventLoop>,
    poller: RuntimePoller,
    /// `true` if the previous poll of this task yielded to other tasks instead of running an
    /// iteration of the event loop.
    has_yielded: bool,
}

/// Spawns the runtime task on `runtime`. The task ends when the locker closes or the runtime shuts
/// down. If the runtime has already shut down or has no I/O, the background thread does all the work.
pub(crate) fn spawn(event_loop: &Arc<EventLoop>, runtime: &Handle) {
    let core = event_loop.core.lock().unwrap_or_else(PoisonError::into_inner);
    let poller = core.as_ref().map(|core| core.runtime_poller(runtime));
    drop(core);
    if let Some(Ok(poller)) = poller {
        let task = RuntimeTask { event_loop: event_loop.clone(), poller, has_yielded: false };
        drop(runtime.spawn(task));
    }
}

impl Future for RuntimeTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if !self.poller.rearm(context) {
            return Poll::Ready(());
        }
        // Yield once before handling messages. Tasks that were woken together with the sender are
        // probably about to send too, and their commands can then share a write.
        self.has_yielded = !self.has_yielded && !self.event_loop.inbox.is_empty();
        if self.has_yielded {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        match self.event_loop.inbox.runtime_check(context.waker()) {
            Action::Run(_) => {}
            Action::Wait => return Poll::Pending,
            Action::Exit => return Poll::Ready(()),
        }
        let Some(outcome) = self.event_loop.iterate(Iteration::InRuntime, || false) else {
            return Poll::Ready(());
        };
        if !self.event_loop.inbox.runtime_try_idle(outcome) {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for RuntimeTask {
    fn drop(&mut self) {
        self.event_loop.inbox.detach_runtime();
    }
}
