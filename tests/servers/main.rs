//! The tests of the library on real servers. `make matrix` repeats them on each supported version.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions
#![allow(missing_debug_implementations, unreachable_pub)] // not a library

mod acl;
mod api;
mod chaos;
mod clusters;
mod failover;
mod faults;
mod interop;
mod managed;
mod nodes;
mod queue;
mod scripts;
mod setup;
mod snippets;
#[cfg(feature = "tls-ring")]
mod tls;
mod workloads;

/// Prints a `skipped:` line and returns `true` if the system does not have Linux's `/proc`.
fn lacks_proc() -> bool {
    let is_missing = !std::path::Path::new("/proc/self/task").exists();
    if is_missing {
        println!("skipped: the test reads Linux's /proc");
    }
    is_missing
}
