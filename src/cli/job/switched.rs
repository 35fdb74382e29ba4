//! The delivery of an exit request to the session of `su` or `runuser`.
//!
//! These programs pass on `INT`, `QUIT` and `TERM` as `TERM`, but only to their command. Many
//! programs take a second `TERM` as an order to abort, so quorlock signals only the rest of the
//! session. It lets `su` go first, because a script would start its next step if its child died
//! earlier. `su` must get the signal in any case, because that decides its exit status.
//!
//! A nested `quorlock run` signals its own part of the session. The command can still receive `TERM`
//! twice with `--pty`, with `runuser -u`, or if the target user is root.

use std::{
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use super::membership::{Member, Route};
use crate::cli::system::processes::Process;

/// Completes the delivery of `signal`, which the [direct](Route::Direct) recipients have been sent.
/// `members` lists parents first. `find` reads the current state of a process within a timeout.
pub(super) fn signal_sessions(
    signal: Signal,
    members: &[Member],
    find: impl Fn(Pid, Duration) -> Option<Process>,
) {
    let deadline = Instant::now() + FORWARD_TIMEOUT;
    for member in members {
        match member.route(signal) {
            Route::Direct | Route::NestedRun => {}
            Route::Switcher(switcher) => {
                // `su` drops the signal if it has stopped with its command. Otherwise the kernel
                // merges the two copies, because a stopped process handles neither.
                if member.process.is_stopped() {
                    let _ = kill_process(member.process.pid, Signal::TERM);
                }
                let_forward(switcher, deadline, &find);
            }
            Route::AfterSwitcher => {
                // The process may have exited in the meantime.
                let _ = kill_process(member.process.pid, Signal::TERM);
            }
        }
    }
}

/// Resumes `switcher` and waits until it has passed on its signal. The signal has woken it, so it
/// has done that when it sleeps again.
fn let_forward(switcher: Pid, deadline: Instant, find: impl Fn(Pid, Duration) -> Option<Process>) {
    let _ = kill_process(switcher, Signal::CONT);
    while let Some(timeout) = deadline.checked_duration_since(Instant::now()) {
        thread::sleep(FORWARD_POLL);
        if !find(switcher, timeout).is_some_and(|process| process.is_busy()) {
            return;
        }
    }
}

/// The longest wait for all of a job's user-switching programs. It spans many time slices, but can
/// delay `KILL`, so it is well below the margin before the expiry of a lock with the default TTL.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(250);

/// The interval between checks, which is enough for `su` on an idle machine.
const FORWARD_POLL: Duration = Duration::from_millis(1);
