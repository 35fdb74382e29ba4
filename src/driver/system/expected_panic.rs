//! Catches a panic that stands for an error, without running the program's panic hook, which may
//! report the panic or end the process.

use std::{
    panic::{self, AssertUnwindSafe},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

/// Calls `call`, and returns `None` if it panics. The hook still sees the panics of other threads.
///
/// A thread that is already panicking cannot change the hook, so it gets `None` without a call.
pub(super) fn catch<T>(call: impl FnOnce() -> T) -> Option<T> {
    static REPLACING_HOOK: Mutex<()> = Mutex::new(());
    if thread::panicking() {
        return None;
    }
    let _replacing = REPLACING_HOOK.lock().unwrap_or_else(PoisonError::into_inner);
    let caller = thread::current().id();
    let hook = Arc::new(panic::take_hook());
    let shared = Arc::clone(&hook);
    panic::set_hook(Box::new(move |info| {
        // A panic that ends the process must name its cause.
        if thread::current().id() != caller || cfg!(panic = "abort") {
            shared(info);
        }
    }));
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    drop(panic::take_hook());
    if let Some(hook) = Arc::into_inner(hook) {
        panic::set_hook(hook);
    }
    result.ok()
}
