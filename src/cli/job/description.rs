//! The description of a job that quorlock sends to its watchdog.

use std::time::{Duration, Instant};

use rustix::{
    process::Pid,
    time::{ClockId, clock_gettime},
};
use serde::{Deserialize, Serialize};

use super::{mark::Mark, membership::Membership};
use crate::cli::system::processes::raw;

/// The facts from which another process can find a job.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Description {
    Marked(MarkedJob),
    Tracked(TrackedJob),
}

/// The order to kill a job at a deadline.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Alarm {
    pub(super) job: Description,
    /// The deadline on the system's monotonic clock, because the reader may get the order late.
    at: Duration,
}

impl Alarm {
    pub(super) fn new(job: Description, deadline: Instant) -> Self {
        Self { job, at: monotonic_time() + deadline.saturating_duration_since(Instant::now()) }
    }

    /// Returns the time until the deadline.
    pub(super) fn remaining(&self) -> Duration {
        self.at.saturating_sub(monotonic_time())
    }
}

fn monotonic_time() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// A job on a system with `/proc`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct MarkedJob {
    pub(super) mark: Option<Mark>,
    /// The PID that the command was given, which is also the ID of any session that it starts.
    pub(super) command: Option<i32>,
    /// The command and the orphans that quorlock has adopted. Those that a nested run has left in
    /// the background have another mark.
    pub(super) children: Vec<i32>,
    /// The sessions of user-switching programs.
    pub(super) sessions: Vec<i32>,
    /// The sessions that are known to belong to daemons.
    pub(super) daemon_sessions: Vec<i32>,
}

impl MarkedJob {
    pub(super) fn membership(&self) -> Membership {
        let mut membership = Membership::new(self.command, &self.sessions);
        membership.daemon_sessions.extend(&self.daemon_sessions);
        membership
    }

    /// Returns `true` if the process `pid` is known to descend from quorlock.
    pub(super) fn includes(&self, pid: Pid) -> bool {
        self.children.contains(&raw(pid)) || self.is_marked(pid)
    }

    /// Returns `true` if the process `pid` has the job's mark.
    pub(super) fn is_marked(&self, pid: Pid) -> bool {
        self.mark.is_some() && Mark::of(pid) == self.mark
    }
}

/// A job on a system without `/proc`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct TrackedJob {
    pub(super) command: Option<i32>,
    pub(super) groups: Vec<i32>,
    /// The PID and the group of each descendant outside `groups`.
    pub(super) others: Vec<(i32, i32)>,
    /// The sessions of user-switching programs. After an upgrade, the description can come from a
    /// version that omits them.
    #[serde(default)]
    pub(super) sessions: Vec<i32>,
}

impl Description {
    /// Returns the arguments with which `kill` reaches the part of the job that needs no search.
    pub(super) fn targets(&self) -> Vec<i32> {
        match self {
            Self::Marked(job) => job.children.clone(),
            Self::Tracked(job) => {
                job.groups.iter().map(|group| -group).chain(job.command).collect()
            }
        }
    }
}
