//! The reaping of child processes.

use std::{
    process::Child,
    sync::{Mutex, MutexGuard, PoisonError},
};

use rustix::process::{Pid, WaitOptions, WaitStatus, wait};

/// Reaps every exited child, and passes it to `each` unless it was [abandoned](abandon). That
/// includes adopted orphans, because quorlock is a subreaper while a command runs and may be PID 1
/// in a container.
pub(crate) fn reap(mut each: impl FnMut(Pid, WaitStatus)) {
    let next = || rustix::io::retry_on_intr(|| wait(WaitOptions::NOHANG));
    while let Ok(Some((pid, status))) = next() {
        let is_abandoned = abandoned().extract_if(.., |helper| *helper == pid).next().is_some();
        if !is_abandoned {
            each(pid, status);
        }
    }
}

/// Leaves one of quorlock's own helpers to [`reap`], so that its exit is not taken for a job's.
pub(crate) fn abandon(helper: &Child) {
    abandoned().push(Pid::from_child(helper));
}

fn abandoned() -> MutexGuard<'static, Vec<Pid>> {
    static ABANDONED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());
    ABANDONED.lock().unwrap_or_else(PoisonError::into_inner)
}
