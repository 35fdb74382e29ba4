//! Flushes lockers that are never dropped, such as those in a `static`, when the process exits.
//!
//! After `main` returns, the operating system kills the background threads, possibly before queued
//! releases are written or the nodes have read them. On most systems the main thread's thread-local
//! destructors run before that, and they are the only exit hook available without unsafe code.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
    thread,
};

use super::{handle::Handle, message::WaitFor};

thread_local! {
    static EXIT_FLUSH: ExitFlush = const { ExitFlush(RefCell::new(Vec::new())) };
}

/// The lockers that were created on the main thread. The list is dropped when that thread exits.
/// The drop waits for each locker's connected nodes to acknowledge its pending releases, for at
/// most that locker's linger time.
struct ExitFlush(RefCell<Vec<Weak<Handle>>>);

/// Registers a locker, so that the main thread waits a limited time for the locker's pending
/// releases before it exits. Does nothing unless the calling thread is named `main`.
pub(crate) fn flush_at_exit(handle: &Arc<Handle>) {
    if thread::current().name() != Some("main") {
        return;
    }
    // This fails only if the thread is already exiting.
    let _ = EXIT_FLUSH.try_with(|list| {
        let mut handles = list.0.borrow_mut();
        handles.retain(|known| known.strong_count() > 0);
        handles.push(Arc::downgrade(handle));
    });
}

impl Drop for ExitFlush {
    fn drop(&mut self) {
        let handles: Vec<_> = self.0.get_mut().iter().filter_map(Weak::upgrade).collect();
        let begin = |handle: &Arc<Handle>| {
            handle.begin_flush(false, WaitFor::Connected, handle.config().linger)
        };
        // Start all flushes before waiting for any, so that their timeouts overlap.
        let flushing: Vec<_> = handles.iter().map(begin).collect();
        for (handle, flushing) in handles.iter().zip(&flushing) {
            handle.linger(flushing);
        }
    }
}
