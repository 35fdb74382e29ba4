//! The rule that decides which processes belong to a job. Signals, waits and the watchdog all
//! follow it, with both back ends.
//!
//! Every descendant of the command is a member, except daemons and the watchdog of a nested run,
//! with their own descendants. A process that has left quorlock's Unix session (`setsid`) is a
//! daemon, unless:
//!
//! - The command itself started the session.
//! - The session has a terminal. `sudo` and `script` create one to run part of the job.
//! - A user-switching program has started the session and waits for it, as `su -c` does. Such
//!   programs are recognized by name, because any other may be the parent of `setsid daemon &`.

use std::{
    collections::{BTreeMap, VecDeque},
    iter,
};

use rustix::process::{Pid, Signal, getpid};

use super::{
    mark::Mark,
    sessions::{Sessions, session_or_group},
};
use crate::system::{
    processes::{self, Process, raw},
    signals,
};

/// The facts from which the members of a job follow, besides the process tree.
#[derive(Debug)]
pub(super) struct Membership {
    /// The PID that the command was given, which is also the ID of any session that it starts.
    command: Option<i32>,
    /// The sessions of user-switching programs.
    pub(super) sessions: Sessions,
}

/// The descendants that a scan has found.
pub(super) struct Selection {
    /// The job's processes. Parents come first, so that no script starts its next step after a
    /// signal.
    pub(super) members: Vec<Member>,
    /// The daemons, without their own descendants.
    pub(super) daemons: Vec<Process>,
}

/// A process of the job.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) process: Process,
    /// Whether the process is in quorlock's process group.
    pub(super) shares_group: bool,
    /// Whether the process has a terminal other than quorlock's.
    pub(super) has_other_terminal: bool,
    /// The route of the signals that `su` passes on.
    route: Route,
}

/// The way in which a signal reaches a process exactly once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Route {
    /// quorlock sends it at once.
    Direct,
    /// The process is the command of this user-switching program, which sends it `TERM`.
    Switcher(Pid),
    /// The process is elsewhere in the session of such a program. quorlock sends it `TERM` after
    /// the program has signalled its command.
    AfterSwitcher,
    /// The process is in such a session and in the job of a nested run, which signals it.
    NestedRun,
}

/// The facts about a process that follow from its ancestors in the job.
#[derive(Clone, Copy, Default)]
struct Ancestry<'a> {
    parent: Option<&'a Process>,
    is_switched: bool,
    is_in_nested_run: bool,
}

impl Member {
    /// Returns the way in which `signal` must reach the process.
    pub(super) fn route(&self, signal: Signal) -> Route {
        match signal {
            Signal::INT | Signal::QUIT | Signal::TERM => self.route,
            Signal::KILL => Route::Direct,
            _ if self.route == Route::NestedRun && signals::can_terminate(signal) => self.route,
            _ => Route::Direct,
        }
    }
}

impl Membership {
    pub(super) fn new(command: Option<i32>, sessions: Sessions) -> Self {
        Self { command, sessions }
    }

    /// Keeps the sessions of `members` if `signal`, which they are about to receive, can end them.
    pub(super) fn note_signal(&mut self, signal: Signal, members: &[Member]) {
        if signals::can_terminate(signal) {
            self.sessions.keep_all();
            for member in members {
                self.sessions.keep_for(&member.process);
            }
        }
    }

    /// Finds the job's processes in `all`, and updates its sessions. The search starts at the
    /// descendants that `is_known` recognizes.
    pub(super) fn select(
        &mut self,
        all: &[Process],
        is_known: impl Fn(&Process) -> bool,
    ) -> Selection {
        let ended = self.sessions.remove_ended(all);
        let is_known = |it: &Process| is_known(it) && !ended.contains(&session_or_group(it));
        loop {
            let count = self.sessions.ids().count();
            let selection = self.search(all, is_known);
            // The search may have passed over the orphans of a session before it found the leader.
            if self.sessions.ids().count() == count {
                return selection;
            }
        }
    }

    fn search(&mut self, all: &[Process], is_known: impl Fn(&Process) -> bool) -> Selection {
        let pid = getpid();
        let this = all.iter().find(|process| process.pid == pid);
        let roots = roots(all, |process| is_known(process) || self.sessions.contains(process));
        let mut queue: VecDeque<_> =
            roots.into_iter().map(|root| (root, Ancestry::default())).collect();
        let mut children: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for process in all {
            children.entry(process.parent).or_default().push(process);
        }
        let mut selection = Selection { members: Vec::new(), daemons: Vec::new() };
        // No root is its own ancestor, so this visits each process at most once.
        while let Some((process, ancestry)) = queue.pop_front() {
            if let Some(parent) = ancestry.parent.filter(|it| awaits_session(it, process)) {
                self.sessions.record(process, parent, Some(process.parent) == self.command);
            }
            if is_watchdog(process) {
                continue;
            }
            if self.is_daemon(process, this) {
                selection.daemons.push(process.clone());
                continue;
            }
            let route = self.route(process, ancestry);
            let has_terminal = process.terminal.is_some();
            selection.members.push(Member {
                process: process.clone(),
                shares_group: this.is_some_and(|this| this.group == process.group),
                has_other_terminal: has_terminal
                    && this.is_some_and(|this| this.terminal != process.terminal),
                route,
            });
            let ancestry = Ancestry {
                parent: Some(process),
                is_switched: route != Route::Direct,
                is_in_nested_run: ancestry.is_in_nested_run || process.name == b"quorlock",
            };
            let children = children.remove(&raw(process.pid)).unwrap_or_default();
            queue.extend(children.into_iter().map(|child| (child, ancestry)));
        }
        selection
    }

    fn route(&self, process: &Process, ancestry: Ancestry<'_>) -> Route {
        let is_switched = ancestry.is_switched || self.sessions.contains(process);
        // A program that provides a terminal, such as `sudo`, has other rules for signals.
        if !is_switched || process.terminal.is_some() {
            return Route::Direct;
        }
        match ancestry.parent {
            _ if ancestry.is_in_nested_run => Route::NestedRun,
            Some(parent) if awaits_session(parent, process) => Route::Switcher(parent.pid),
            _ => Route::AfterSwitcher,
        }
    }

    fn is_daemon(&self, process: &Process, this: Option<&Process>) -> bool {
        let ours = [this.and_then(|this| this.session), self.command];
        let has_left = process.session.is_some() && !ours.contains(&process.session);
        has_left && process.terminal.is_none() && !self.sessions.contains(process)
    }
}

/// Returns `true` if `parent` is a user-switching program, and `child` leads its session.
pub(super) fn awaits_session(parent: &Process, child: &Process) -> bool {
    match &parent.name[..] {
        b"su" | b"runuser" => child.leads_session(),
        // Without a terminal, `sudo` starts no session itself.
        b"sudo" => child.leads_session() && child.terminal.is_some(),
        _ => false,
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

#[cfg(test)]
mod tests {
    use std::{process::Command, task::Waker};

    use super::*;
    use crate::system::ps;

    /// Returns the members of a job whose command is process 10.
    fn members(membership: &mut Membership, rows: &[&str]) -> Vec<i32> {
        let all: Vec<_> = rows.iter().map(|row| ps::parse(row).unwrap()).collect();
        let selection = membership.select(&all, |process| raw(process.pid) == 10);
        selection.members.iter().map(|member| raw(member.process.pid)).collect()
    }

    #[test]
    fn descendants_are_listed_parents_first_without_daemons() {
        let all = [
            "8 12 5 S ? a",
            "10 5 5 S ? sh",
            "12 10 5 S ? sh",
            "13 10 13 Ss ? a",
            "15 13 13 S ? a",
            "20 5 5 S ? a",
        ];
        assert_eq!(members(&mut Membership::new(Some(10), Sessions::new(None)), &all), [10, 12, 8]);
    }

    /// The scan has read `su` before its command exited, and the command afterwards.
    #[test]
    fn session_ends_with_a_leader_that_has_exited_during_a_scan() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let leader = child.id();
        let sessions = Sessions::new(Some(Waker::noop().clone()));
        let mut membership = Membership::new(Some(10), sessions);
        let mut scan = |state: &str| {
            let row = format!("{leader} 11 {leader} {state} ? sh");
            members(&mut membership, &["10 5 5 S ? sh", "11 10 5 S ? su", &row]);
        };
        scan("Ss");
        child.kill().unwrap();
        child.wait().unwrap();
        scan("Zs");
        assert!(membership.sessions.end_finished());
        assert_eq!(membership.sessions.ids().count(), 0);
    }

    #[test]
    fn session_outlasts_its_leader_only_if_the_job_is_ending() {
        for (program, terminal, is_ending, is_kept) in [
            ("/usr/bin/su", "?", true, true),
            ("su", "?", false, false),
            ("sudo", "pts/1", true, true),
            ("sudo", "?", true, false),
            ("sh", "?", true, false),
        ] {
            let mut membership = Membership::new(Some(10), Sessions::new(None));
            let command = format!("10 5 5 S ? {program}");
            members(&mut membership, &[&command, &format!("11 10 11 Ss {terminal} sh")]);
            if is_ending {
                membership.sessions.keep_all();
            }
            assert_eq!(members(&mut membership, &["12 1 11 S ? a"]) == [12], is_kept, "{program}");
            // The ID of an empty session can be reused.
            members(&mut membership, &[]);
            assert_eq!(membership.sessions.ids().count(), 0);
        }
    }
}
