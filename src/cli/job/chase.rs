//! Finds the processes that start during a sweep.
//!
//! A chain of short processes outruns every scan, but each of its steps takes a new PID.

use std::{ops::RangeInclusive, thread, time::Duration};

use rustix::process::Pid;

use crate::cli::system::processes::{self, Process};

/// Runs `sweep`, and meanwhile calls `visit` for each new process that is still running.
pub(super) fn during(sweep: impl Fn() + Sync, visit: impl Fn(Process)) {
    let Some(mut examined) = processes::last_pid() else { return sweep() };
    thread::scope(|scope| {
        // The job may have used up the limit on processes.
        let Ok(sweeper) = thread::Builder::new().spawn_scoped(scope, &sweep) else {
            return sweep();
        };
        while !sweeper.is_finished()
            && let Some(last) = processes::last_pid()
        {
            if last == examined {
                thread::sleep(PAUSE);
            }
            // Only the newest step of a chain is still running.
            let pids = allocated(examined, last).rev().filter_map(Pid::from_raw);
            pids.filter_map(processes::find).filter(|it| !it.is_zombie()).for_each(&visit);
            examined = last;
        }
    });
}

/// Returns the PIDs after `examined` up to `last`, or those since the counter has wrapped.
fn allocated(examined: i32, last: i32) -> RangeInclusive<i32> {
    if last < examined { 1..=last } else { examined + 1..=last }
}

/// The wait for a new PID.
const PAUSE: Duration = Duration::from_micros(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chase_continues_after_the_pids_have_wrapped() {
        assert!(allocated(500, 500).is_empty());
        assert_eq!(allocated(500, 502), 501..=502);
        assert_eq!(allocated(32_767, 301), 1..=301);
    }
}
