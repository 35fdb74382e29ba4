//! The internal subcommand with which the watchdog kills the job of a quorlock that has died.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    iter,
    os::unix::ffi::OsStrExt,
};

use rustix::process::{Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::{
    child::exemption,
    mark::Mark,
    tracker::{TrackedJob, Tracker},
};
use crate::{
    exit::{Exit, Failure},
    system::processes::{self, Process, raw},
};

/// The name of the internal subcommand: `quorlock __sweep JOB`, with a [`Job`] in JSON.
pub(crate) const SUBCOMMAND: &str = "__sweep";

/// The description from which another process can find a job.
#[derive(Debug, Deserialize, Serialize)]
pub(super) enum Job {
    Marked(MarkedJob),
    Tracked(TrackedJob),
}

/// A job on a system with `/proc`.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct MarkedJob {
    pub(super) mark: Option<Mark>,
    /// The PID that the command was given, which is also the ID of any session that it starts.
    pub(super) command: Option<i32>,
    /// The command and the orphans that quorlock has adopted. Those that a nested run has left in
    /// the background have another mark.
    pub(super) children: Vec<i32>,
}

pub(crate) fn main(args: &[OsString]) -> Result<Exit, Failure> {
    match args.first().and_then(|job| serde_json::from_slice(job.as_bytes()).ok()) {
        Some(Job::Marked(job)) => job.kill(),
        Some(Job::Tracked(job)) => Tracker::kill(&job),
        None => {
            return Err(Failure::usage(format_args!(
                "{SUBCOMMAND} is an internal subcommand; use `quorlock run`"
            )));
        }
    }
    Ok(Exit::Code(0))
}

impl MarkedJob {
    /// Kills the job's processes, including those that it starts meanwhile.
    fn kill(&self) {
        let (mut seen, mut quiet_scans) = (BTreeSet::new(), 0);
        for _ in 0..SCANS_MAX {
            quiet_scans += 1;
            for Process { pid, .. } in self.members() {
                if seen.insert(raw(pid)) && kill_process(pid, Signal::KILL).is_ok() {
                    quiet_scans = 0;
                }
            }
            if quiet_scans == QUIET_SCANS {
                break;
            }
        }
    }

    /// Returns the job's processes. Parents come first, so that no script starts its next step.
    fn members(&self) -> Vec<Process> {
        let all = processes::all();
        let is_known = |process: &&Process| {
            self.children.contains(&raw(process.pid))
                || self.mark.is_some() && Mark::of(process.pid) == self.mark
        };
        let known: BTreeMap<_, _> =
            all.iter().filter(is_known).map(|it| (raw(it.pid), it)).collect();
        let parents: BTreeMap<_, _> = all.iter().map(|it| (raw(it.pid), it.parent)).collect();
        let is_exempt = exemption(self.command);
        let mut members = Vec::new();
        for &process in known.values() {
            let ancestors = iter::successors(Some(&process.parent), |pid| parents.get(pid));
            // PID reuse during the scan can make the ancestry cyclic.
            let is_root = !ancestors.take(all.len()).any(|pid| known.contains_key(pid));
            if is_root && !is_exempt(process) {
                members.push(*process);
                members.extend(processes::descendants(&all, process.pid, &is_exempt));
            }
        }
        members
    }
}

/// The number of consecutive scans that must find nothing new. A single one misses the child of a
/// process that forks and exits during it.
const QUIET_SCANS: u32 = 2;

/// The limit on scans. It is reached only if a process that cannot be killed keeps forking.
const SCANS_MAX: u32 = 100;
