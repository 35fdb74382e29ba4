//! Notice of the exit of a process that is not a child of this one, and so raises no signal.

use std::{io, task::Waker, thread, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, test_kill_process},
};

/// Starts a thread that wakes `waker` once the process `pid` [is gone](is_gone).
pub(crate) fn wake_when_gone(pid: Pid, waker: Waker) -> io::Result<()> {
    let watch = move || {
        #[cfg(target_os = "linux")]
        let _ = wait_for_exit(pid);
        let mut interval = POLL_MIN;
        while !is_gone(pid) {
            thread::sleep(interval);
            interval = POLL_MAX.min(interval * 2);
        }
        waker.wake();
    };
    thread::Builder::new().name("quorlock-exit".into()).spawn(watch).map(drop)
}

/// Returns `true` if the process `pid` has exited, and its parent has reaped it.
pub(crate) fn is_gone(pid: Pid) -> bool {
    test_kill_process(pid) == Err(Errno::SRCH)
}

/// Blocks until `pid` has exited, without polling. Fails before Linux 5.3.
#[cfg(target_os = "linux")]
fn wait_for_exit(pid: Pid) -> Result<(), Errno> {
    use rustix::{
        event::{PollFd, PollFlags, poll},
        io::retry_on_intr,
        process::{PidfdFlags, pidfd_open},
    };

    let process = pidfd_open(pid, PidfdFlags::empty())?;
    retry_on_intr(|| poll(&mut [PollFd::new(&process, PollFlags::IN)], None)).map(drop)
}

/// The first interval between checks, in which a waiting parent usually reaps its child.
const POLL_MIN: Duration = Duration::from_micros(100);

/// The longest interval between checks. Each is one system call, so their cost is negligible.
const POLL_MAX: Duration = Duration::from_millis(20);
