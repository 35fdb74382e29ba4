//! Kills the processes that a job starts during a sweep.
//!
//! A chain of short processes outruns every scan, but each of its steps takes a new PID. The chase
//! kills at once, because `STOP` would let the kernel hang up the group of quorlock's caller.

use std::{
    ops::RangeInclusive,
    thread::{self, ScopedJoinHandle},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::system::processes::{self, Process};

/// Runs `sweep`, and meanwhile kills each new process for which `is_member` holds.
pub(super) fn during(sweep: impl Fn() + Sync, is_member: impl Fn(&Process) -> bool) {
    let Some(last) = processes::last_pid() else { return sweep() };
    thread::scope(|scope| match thread::Builder::new().spawn_scoped(scope, &sweep) {
        Ok(sweeper) => chase(last, is_member, &sweeper),
        // The job may have used up the limit on processes.
        Err(_) => sweep(),
    });
}

/// Kills the members with a PID after `examined`, until the `sweeper` has finished.
fn chase(
    mut examined: i32,
    is_member: impl Fn(&Process) -> bool,
    sweeper: &ScopedJoinHandle<'_, ()>,
) {
    let member = |pid| Pid::from_raw(pid).and_then(processes::find).filter(&is_member);
    while !sweeper.is_finished()
        && let Some(last) = processes::last_pid()
    {
        if last == examined {
            thread::sleep(PAUSE);
        }
        for process in allocated(examined, last).filter_map(member) {
            // The parent dies first, so that no script starts its next step.
            for victim in member(process.parent).iter().chain([&process]) {
                let _ = kill_process(victim.pid, Signal::KILL);
            }
        }
        examined = last;
    }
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
