//! Flushes lockers that are never dropped, such as those in a `static`, before the process exits.
//!
//! After `main` returns, the operating system kills the background threads. Queued releases and
//! cached locks would then last for their TTL. Thread-local destructors are the only exit hook
//! without unsafe code, and only a thread itself can register one. A locker is therefore flushed when
//! the main thread ends after using it, or else when the last thread that has used it ends.

use std::{
    cell::RefCell,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use super::{
    event_loop::EventLoop,
    handle::{BACKGROUND_THREAD, PendingFlush},
    message::WaitFor,
};
use crate::io::driver::CAN_WAIT_AT_THREAD_EXIT;

/// The part of a locker that an ending thread needs. It does not keep the locker open.
pub(super) struct ExitHook {
    event_loop: Arc<EventLoop>,
    linger: Duration,
    /// ID of the process that started the locker.
    process: u32,
    /// The number of live threads that have used the locker.
    users: AtomicUsize,
}

impl ExitHook {
    pub(super) fn new(event_loop: Arc<EventLoop>, linger: Duration) -> Arc<Self> {
        let process = std::process::id();
        let users = AtomicUsize::new(0);
        Arc::new(Self { event_loop, linger, process, users })
    }

    /// Records that the calling thread uses the locker.
    pub(super) fn register(self: &Arc<Self>) {
        if !CAN_WAIT_AT_THREAD_EXIT {
            return;
        }
        // This fails only if the thread is already ending.
        let _ = USED.try_with(|used| {
            let used = &mut *used.borrow_mut();
            if let Err(index) = used.hooks.binary_search_by_key(&Arc::as_ptr(self), Weak::as_ptr) {
                used.insert(index, self);
            }
        });
    }

    /// Records that a thread that has used the locker ends. Starts a flush if the process may exit
    /// without running another hook.
    fn unregister(&self, is_main: bool) -> Option<PendingFlush> {
        let is_last = self.users.fetch_sub(1, Ordering::SeqCst) == 1;
        ((is_main || is_last) && std::process::id() == self.process).then(|| {
            let (flush, message) = PendingFlush::new(false, WaitFor::Connected, self.linger);
            self.event_loop.send(message);
            flush
        })
    }
}

thread_local! {
    static USED: RefCell<UsedLockers> =
        const { RefCell::new(UsedLockers { hooks: Vec::new(), is_main: false }) };
}

/// The lockers that one thread has used. The list is dropped when that thread ends.
struct UsedLockers {
    /// Sorted by address.
    hooks: Vec<Weak<ExitHook>>,
    is_main: bool,
}

impl UsedLockers {
    #[cold]
    fn insert(&mut self, index: usize, hook: &Arc<ExitHook>) {
        let thread = thread::current();
        // A background thread can drop a guard along with a task, but it outlives `main`.
        if thread.name() != Some(BACKGROUND_THREAD) {
            self.is_main = thread.name() == Some("main");
            hook.users.fetch_add(1, Ordering::SeqCst);
            self.hooks.insert(index, Arc::downgrade(hook));
            self.hooks.retain(|known| known.strong_count() > 0);
        }
    }
}

impl Drop for UsedLockers {
    fn drop(&mut self) {
        // Start all flushes before waiting for any, so that their timeouts overlap.
        let begin = |hook: &Weak<ExitHook>| hook.upgrade()?.unregister(self.is_main);
        let flushes: Vec<_> = self.hooks.iter().filter_map(begin).collect();
        flushes.iter().for_each(PendingFlush::linger);
    }
}
