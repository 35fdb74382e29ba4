//! The search for user-switching programs among new processes, which spares a large job most scans.
//!
//! Such a program forks to start a session, and Linux allocates PIDs in ascending order. The cost
//! of this search therefore depends on the number of new processes, and not on the job's size.

use std::{
    iter,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Pid, getpid, test_kill_process_group},
};

use super::membership::awaits_session;
use crate::cli::system::processes::{self, Process};

/// The range of PIDs that have yet to be examined.
#[derive(Debug)]
pub(super) struct Newcomers {
    /// The last PID that needs no further examination.
    settled: i32,
    /// The next value of `settled`, and the time at which it was the last allocated PID.
    pending: (i32, Instant),
}

impl Newcomers {
    /// Starts at the next new process. Returns `None` if the kernel does not reveal its last PID.
    pub(super) fn start() -> Option<Self> {
        let last = processes::last_pid()?;
        Some(Self { settled: last, pending: (last, Instant::now()) })
    }

    /// Returns `false` if no recent descendant leads a session of a user-switching program. Examines
    /// at most `limit` PIDs, and returns `true` if there are more.
    pub(super) fn may_lead_session(&mut self, limit: usize) -> bool {
        let Some(last) = processes::last_pid() else { return true };
        let Some(pids) = self.advance(last, Instant::now(), limit) else { return true };
        // The leader of a session also leads a group. That test is far cheaper than a read.
        let leads_group = |pid: &Pid| test_kill_process_group(*pid) != Err(Errno::SRCH);
        let leaders = pids.filter_map(Pid::from_raw).filter(leads_group);
        leaders.filter_map(processes::find).any(|leader| is_switched_descendant(&leader))
    }

    /// Returns the PIDs to examine, given the `last` one that was allocated. Returns `None` if they
    /// exceed `limit` or have wrapped around.
    fn advance(&mut self, last: i32, now: Instant, limit: usize) -> Option<RangeInclusive<i32>> {
        let settled = self.settled;
        let (pending, since) = self.pending;
        if now.saturating_duration_since(since) >= SETTLING_TIME {
            self.settled = pending;
            self.pending = (last, now);
        }
        let count = usize::try_from(last - settled).ok()?;
        (count <= limit).then_some(settled + 1..=last)
    }
}

/// Returns `true` if `leader` leads the session of a user-switching program under this process.
fn is_switched_descendant(leader: &Process) -> bool {
    let parent_of = |process: &Process| Pid::from_raw(process.parent).and_then(processes::find);
    let switcher = parent_of(leader).filter(|parent| awaits_session(parent, leader));
    iter::successors(switcher, parent_of).any(|ancestor| ancestor.pid == getpid())
}

/// The time for which a new process is examined again, because it starts its session only after
/// the fork. It spans many time slices.
const SETTLING_TIME: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_is_examined_until_it_has_settled() {
        let start = Instant::now();
        let mut newcomers = Newcomers { settled: 10, pending: (10, start) };
        let mut advance = |last, periods| {
            newcomers.advance(last, start + SETTLING_TIME * periods, 5).map(Vec::from_iter)
        };
        assert_eq!(advance(12, 0), Some(vec![11, 12]));
        assert_eq!(advance(12, 1), Some(vec![11, 12]));
        assert_eq!(advance(13, 2), Some(vec![11, 12, 13]));
        assert_eq!(advance(13, 3), Some(vec![13]));
        assert_eq!(advance(13, 4), Some(vec![]));
        // There are too many new processes, and then the PIDs wrap around.
        for (last, period) in [(19, 5), (19, 6), (2, 7), (2, 8)] {
            assert_eq!(advance(last, period), None);
        }
        assert_eq!(advance(3, 9), Some(vec![3]));
    }
}
