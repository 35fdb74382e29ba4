//! The rule that decides which processes belong to a job. Signals, waits and the watchdog all follow
//! it, with both back ends.
//!
//! Every descendant of the command is a member, except daemons and the watchdog of a nested run,
//! with their own descendants. A process that has left quorlock's Unix session (`setsid`) is a
//! daemon, unless:
//!
//! - The command itself started the session.
//! - The session has a terminal. `sudo` and `script` create one to run part of the job.

use std::{collections::BTreeMap, iter};

use rustix::process::getpid;

use super::mark::Mark;
use crate::system::processes::{self, Process, raw};

/// The Unix sessions that belong to a job, besides quorlock's own. A session's ID is the PID of the
/// process that started it, even after that has exited.
#[derive(Debug)]
pub(super) struct Membership {
    /// The PID that the command was given.
    command: Option<i32>,
}

/// A process of the job.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) process: Process,
    /// Whether the process is in quorlock's process group.
    pub(super) shares_group: bool,
    /// Whether the process has quorlock's terminal, or both have none.
    pub(super) shares_terminal: bool,
}

impl Membership {
    pub(super) fn new(command: Option<i32>) -> Self {
        Self { command }
    }

    /// Returns the job's processes in `all`. Parents come first, so that no script starts its next
    /// step after a signal. The search starts at the descendants that `is_known` recognizes.
    pub(super) fn select(
        &self,
        all: &[Process],
        is_known: impl Fn(&Process) -> bool,
    ) -> Vec<Member> {
        let this = all.iter().find(|process| process.pid == getpid());
        let is_exempt = |process: &Process| self.is_daemon(process, this) || is_watchdog(process);
        let mut found = Vec::new();
        for root in roots(all, is_known).into_iter().filter(|root| !is_exempt(root)) {
            found.push(root.clone());
            found.extend(processes::descendants(all, root.pid, is_exempt));
        }
        let member = |process: Process| Member {
            shares_group: this.is_some_and(|this| this.group == process.group),
            shares_terminal: this.is_some_and(|this| this.terminal == process.terminal),
            process,
        };
        found.into_iter().map(member).collect()
    }

    fn is_daemon(&self, process: &Process, this: Option<&Process>) -> bool {
        let ours = [this.and_then(|this| this.session), self.command];
        process.terminal.is_none() && process.session.is_some() && !ours.contains(&process.session)
    }
}

/// Returns the known processes that have no known ancestor.
fn roots(all: &[Process], is_known: impl Fn(&Process) -> bool) -> Vec<&Process> {
    let known: BTreeMap<_, _> =
        all.iter().filter(|it| is_known(it)).map(|it| (raw(it.pid), it)).collect();
    let parents: BTreeMap<_, _> = all.iter().map(|it| (raw(it.pid), it.parent)).collect();
    let is_root = |process: &&Process| {
        let ancestors = iter::successors(Some(&process.parent), |pid| parents.get(pid));
        // PID reuse during the scan can make the ancestry cyclic.
        !ancestors.take(all.len()).any(|pid| known.contains_key(pid))
    };
    known.values().copied().filter(is_root).collect()
}

fn is_watchdog(process: &Process) -> bool {
    process.group == raw(process.pid)
        && Mark::of(process.pid) == Some(Mark::WATCHDOG)
        && processes::is_proc_usable()
}
