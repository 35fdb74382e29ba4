//! The back end for Linux's `/proc`.
//!
//! quorlock is a subreaper, so the process tree leads to every descendant, even to an orphan. After
//! quorlock has died, the job's [`Mark`] takes the place of the tree.

use std::{collections::BTreeSet, io, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, kill_process, test_kill_process},
};

use super::{
    description::{Description, MarkedJob},
    exec::Invocation,
    mark::Mark,
    membership::{Member, Membership},
    relay::Recipients,
    tracker::Tracker,
    watchdog::Watchdog,
};
use crate::system::{
    processes::{self, Process, raw},
    signals::EXIT_REQUESTS,
};

/// A tracker that reads the process tree whenever it needs the job's processes.
#[derive(Debug)]
pub(super) struct ProcTracker {
    command: Pid,
    /// Whether the command has yet to be reaped.
    is_running: bool,
    /// The children of this process that do not belong to the job.
    unrelated: Vec<Pid>,
    mark: Option<Mark>,
    membership: Membership,
}

/// Kills `job`, whose quorlock has died, including the processes that it starts meanwhile.
pub(super) fn kill(job: &MarkedJob) {
    let membership = Membership::new(job.command);
    let is_known = |process: &Process| {
        job.children.contains(&raw(process.pid))
            || job.mark.is_some() && Mark::of(process.pid) == job.mark
    };
    let mut seen = BTreeSet::new();
    let mut quiet_scans = 0;
    for _ in 0..SCANS_MAX {
        quiet_scans += 1;
        for member in membership.select(&processes::all(), is_known) {
            let pid = member.process.pid;
            if seen.insert(raw(pid)) && kill_process(pid, Signal::KILL).is_ok() {
                quiet_scans = 0;
            }
        }
        if quiet_scans == QUIET_SCANS {
            break;
        }
    }
}

impl Tracker for ProcTracker {
    fn needs_our_group() -> bool {
        true
    }

    fn spawn(invocation: &Invocation, watchdog: Option<&mut Watchdog>) -> io::Result<(Pid, Self)> {
        let mut mark = None;
        if let Some(watchdog) = watchdog {
            mark = Mark::random();
            watchdog.aim(&Description::Marked(MarkedJob { mark, ..MarkedJob::default() }));
        }
        let command = Pid::from_child(&invocation.prepare(mark).spawn()?);
        let membership = Membership::new(Some(raw(command)));
        Ok((command, Self { command, is_running: true, unrelated: Vec::new(), mark, membership }))
    }

    fn update(&mut self, is_running: bool, unrelated: &[Pid]) {
        self.is_running = is_running;
        self.unrelated = unrelated.to_vec();
    }

    fn poll_interval(&self) -> Duration {
        Duration::MAX
    }

    fn describe(&self) -> Description {
        let running = self.is_running.then_some(self.command);
        let mut children = processes::listed_children().unwrap_or_else(|| Vec::from_iter(running));
        children.retain(|child| !self.unrelated.contains(child));
        Description::Marked(MarkedJob {
            mark: self.mark,
            command: Some(raw(self.command)),
            children: children.into_iter().map(raw).collect(),
        })
    }

    fn prepare_for(&mut self, _signal: Signal) {}

    fn signal(&mut self, signal: Signal, recipients: Recipients) -> bool {
        // The list must precede the signal, or it could include the clean-up that a handler starts.
        // Meanwhile the command is stopped if it is to exit, so that it starts no unlisted process.
        if EXIT_REQUESTS.contains(&signal) || signal == Signal::KILL {
            self.signal_command(Signal::STOP, recipients);
        }
        let members = self.members_among(recipients);
        let is_permitted = self.signal_command(signal, recipients);
        for member in members.iter().filter(|member| member.process.pid != self.command) {
            // The process may have exited in the meantime.
            let _ = kill_process(member.process.pid, signal);
        }
        is_permitted
    }

    fn stop(&mut self, signal: Signal, recipients: Recipients) {
        let ours = processes::find(getpid()).map(|process| process.session);
        for member in self.members_among(recipients) {
            if ours.is_none_or(|ours| member.process.session == ours) {
                let _ = kill_process(member.process.pid, signal);
            }
        }
    }

    fn probe(&self) -> Vec<Result<(), Errno>> {
        self.members().iter().map(|member| test_kill_process(member.process.pid)).collect()
    }

    fn shares_group(&self) -> bool {
        !self.is_running
            || processes::find(self.command).is_none_or(|it| it.group == processes::own_group())
    }

    fn is_stopped(&self) -> bool {
        let Some(command) = processes::find(self.command) else { return false };
        let is_stopped_child =
            |it: &Member| it.process.parent == raw(command.pid) && it.process.is_stopped();
        command.is_stopped()
            || command.is_uninterruptible() && self.members().iter().any(is_stopped_child)
    }
}

impl ProcTracker {
    /// Signals the command without a scan, which fails if quorlock has no file descriptor left.
    fn signal_command(&self, signal: Signal, recipients: Recipients) -> bool {
        !self.is_running
            || !recipients.include(self.shares_group())
            || kill_process(self.command, signal) != Err(Errno::PERM)
    }

    fn members_among(&self, recipients: Recipients) -> Vec<Member> {
        let mut members = self.members();
        match recipients {
            // The command has the signal already, so a newer group is part of its clean-up.
            Recipients::OtherGroups { since } if self.is_running && self.shares_group() => {
                let time = processes::uptime().saturating_sub(since.elapsed());
                let old = processes::groups_from_before(members.iter().map(|it| &it.process), time);
                members.retain(|member| old.contains(&member.process.group));
            }
            _ => {}
        }
        members.retain(|member| recipients.include(member.shares_group));
        members
    }

    fn members(&self) -> Vec<Member> {
        let this = raw(getpid());
        let is_known = |it: &Process| it.parent == this && !self.unrelated.contains(&it.pid);
        self.membership.select(&processes::all(), is_known)
    }
}

/// The number of consecutive scans that must find nothing new. A single one misses the child of a
/// process that forks and exits during it.
const QUIET_SCANS: u32 = 2;

/// The limit on scans. It is reached only if a process that cannot be killed keeps forking.
const SCANS_MAX: u32 = 100;
