//! Catches a panic that stands for an error, without running the program's panic hook, which may
//! report the panic or end the process.

use std::{
    cell::Cell,
    panic::{self, AssertUnwindSafe},
    sync::Once,
};

thread_local! {
    static IS_EXPECTED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `call`, and returns `None` if it panics.
///
/// The first call wraps the program's hook, and blocks while that hook runs on any thread. The
/// wrapper stays, because each change of the hook can overwrite a concurrent one by the program.
pub(super) fn catch<T>(call: impl FnOnce() -> T) -> Option<T> {
    static WRAP_HOOK: Once = Once::new();
    // A panic that ends the process must name its cause.
    if cfg!(panic = "abort") {
        return Some(call());
    }
    WRAP_HOOK.call_once(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_EXPECTED.get() {
                hook(info);
            }
        }));
    });
    IS_EXPECTED.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    IS_EXPECTED.set(false);
    result.ok()
}
