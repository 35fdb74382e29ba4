//! The mark by which the processes of a job can be found on Linux after quorlock has died.
//!
//! The process tree no longer leads to its orphans, and they share their group with quorlock's
//! caller. The mark is the soft `RLIMIT_LOCKS`, which Linux has ignored since 2.4.25. Every
//! descendant inherits it, whereas many programs drop environment variables and file descriptors.

use procfs_core::{
    FromRead,
    process::{LimitValue, Limits},
};
use rustix::process::Pid;
use serde::{Deserialize, Serialize};

use crate::cli::system::processes::raw;

/// A value of the limit. It is too high to restrain a program that reads it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Mark(pub(super) u64);

impl Mark {
    /// The mark of every watchdog, which an enclosing `quorlock run` must not stop or kill.
    pub(super) const WATCHDOG: Self = Self(JOB_BIT - 1);

    /// Returns a random mark for a new job.
    pub(super) fn random() -> Option<Self> {
        // The limit must fit a signed machine word.
        let shift = u64::BITS - usize::BITS + 1;
        Some(Self((getrandom::u64().ok()? >> shift) | JOB_BIT))
    }

    /// Returns the mark of the process `pid`, if it has one.
    pub(super) fn of(pid: Pid) -> Option<Self> {
        let limits = Limits::from_file(format!("/proc/{}/limits", raw(pid))).ok()?;
        match limits.max_file_locks.soft_limit {
            LimitValue::Value(value) => Some(Self(value)),
            LimitValue::Unlimited => None,
        }
    }

    /// Marks `pid`, which is this process or its child. Does nothing if the hard limit is too low.
    #[cfg(target_os = "linux")]
    pub(super) fn apply(self, pid: Pid) {
        use rustix::process::{Resource, Rlimit, getrlimit, prlimit};

        let limit = Rlimit { current: Some(self.0), ..getrlimit(Resource::Locks) };
        let _ = prlimit(Some(pid), Resource::Locks, limit);
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn apply(self, _pid: Pid) {}
}

/// The bit that is set in the mark of every job. It is the highest that 32-bit systems allow.
const JOB_BIT: u64 = 1 << 30;
