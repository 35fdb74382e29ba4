//! The rule that decides which processes belong to a job. Signals, waits and the watchdog all
//! follow it, with both back ends.
//!
//! Every descendant of the command is a member, except daemons and the watchdog of a nested run,
//! with their own descendants. A process that has left quorlock's Unix session (`setsid`) is a
//! daemon, unless:
//!
//! - The command itself started the session.
//! - The session has a terminal, and no daemon has started it. `sudo` and `script` create one to run
//!   part of the job.
//! - A user-switching program has started the session, as `su -c` does. Such programs are
//!   recognized by name, because any other may be the parent of `setsid daemon &`. The session
//!   belongs to the job until its last process has exited.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, test_kill_process},
};

use super::mark::Mark;
use crate::cli::system::{
    processes::{self, Process, raw},
    signals,
};

/// The facts from which the members of a job follow, besides the process tree.
#[derive(Debug)]
pub(super) struct Membership {
    /// The PID that the command was given, which is also the ID of any session that it starts.
    pub(super) command: Option<i32>,
    /// The sessions of user-switching programs. They must be remembered, because the program can
    /// exit before the session's processes, and PAM resets their [`Mark`].
    sessions: BTreeSet<i32>,
    /// The sessions whose leader descends from a daemon, or was an orphan. A user-switching program
    /// waits for its own.
    pub(super) daemon_sessions: BTreeSet<i32>,
}

/// The descendants that a scan has found.
#[derive(Default)]
pub(super) struct Selection {
    /// The job's processes. Parents come first, so that no script starts its next step after a
    /// signal.
    pub(super) members: Vec<Member>,
    /// The daemons, without their own descendants.
    pub(super) daemons: Vec<Process>,
}

/// A process of the job.
#[derive(Clone, Debug)]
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
    pub(super) fn new(command: Option<i32>, sessions: &[i32]) -> Self {
        let sessions = sessions.iter().copied().collect();
        Self { command, sessions, daemon_sessions: BTreeSet::new() }
    }

    /// Returns the sessions of user-switching programs that had a process in the last scan.
    pub(super) fn sessions(&self) -> impl Iterator<Item = i32> {
        self.sessions.iter().copied()
    }

    /// Finds the job's processes in `all`, and updates its sessions. The search starts at the
    /// descendants that `is_known` recognizes.
    pub(super) fn select(
        &mut self,
        all: &[Process],
        is_known: impl Fn(&Process) -> bool,
    ) -> Selection {
        // The ID of an empty session can be reused.
        let is_in_use = |id: &i32| all.iter().any(|process| process.session_or_group() == *id);
        self.sessions.retain(is_in_use);
        self.daemon_sessions.retain(is_in_use);
        loop {
            let counts = [self.sessions.len(), self.daemon_sessions.len()];
            let selection = self.search(all, &is_known);
            // The search may have passed over some processes of a session before it found that.
            if [self.sessions.len(), self.daemon_sessions.len()] == counts {
                return selection;
            }
        }
    }

    fn search(&mut self, all: &[Process], is_known: impl Fn(&Process) -> bool) -> Selection {
        let pid = getpid();
        let this = all.iter().find(|process| process.pid == pid);
        let roots = roots(all, |process| is_known(process) || self.is_in_switched_session(process));
        let mut queue: VecDeque<_> =
            roots.into_iter().map(|root| (root, Ancestry::default())).collect();
        let mut children: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for process in all {
            children.entry(process.parent).or_default().push(process);
        }
        let mut selection = Selection::default();
        // No root is its own ancestor, so this visits each process at most once.
        while let Some((process, ancestry)) = queue.pop_front() {
            let is_awaited = ancestry.parent.is_some_and(|parent| awaits_session(parent, process));
            if is_awaited || self.is_daemon(process, this) && self.is_left_by_switcher(process) {
                self.sessions.insert(process.session_or_group());
            }
            if is_watchdog(process) {
                continue;
            }
            if self.is_daemon(process, this) {
                selection.daemons.push(process.clone());
                self.daemon_sessions.extend(sessions_below(process, &mut children));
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
        let is_switched = ancestry.is_switched || self.is_in_switched_session(process);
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

    /// Returns `true` if `process` appears to remain from a `su -c 'worker &'` that ran between two
    /// scans.
    ///
    /// The kernel does not record who started a session. A daemon normally leads its own, has
    /// forked without a shell, or was started by an orphan, as with `setsid -f`.
    fn is_left_by_switcher(&self, process: &Process) -> bool {
        let Some(leader) = process.session.and_then(Pid::from_raw) else { return false };
        !self.daemon_sessions.contains(&raw(leader))
            && test_kill_process(leader) == Err(Errno::SRCH)
            && processes::is_background_of_other_user(process.pid)
    }

    fn is_in_switched_session(&self, process: &Process) -> bool {
        self.sessions.contains(&process.session_or_group())
    }

    fn is_daemon(&self, process: &Process, this: Option<&Process>) -> bool {
        let has_left = !is_in_our_session(process, this, self.command);
        let is_detached = process.terminal.is_none()
            || self.daemon_sessions.contains(&process.session_or_group());
        has_left && is_detached && !self.is_in_switched_session(process)
    }
}

/// Returns `true` if `process` is in the session of `this` process or of the `command`. Such a
/// descendant is no daemon, whatever its ancestors are.
pub(super) fn is_in_our_session(
    process: &Process,
    this: Option<&Process>,
    command: Option<i32>,
) -> bool {
    let ours = [this.and_then(|this| this.session), command];
    process.session.is_none() || ours.contains(&process.session)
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

/// Removes the descendants of `daemon` from `children`, and returns the sessions that they lead.
fn sessions_below(daemon: &Process, children: &mut BTreeMap<i32, Vec<&Process>>) -> Vec<i32> {
    let mut sessions = Vec::new();
    let mut pending = children.remove(&raw(daemon.pid)).unwrap_or_default();
    while let Some(process) = pending.pop() {
        sessions.extend(process.session.filter(|_| process.leads_session()));
        pending.extend(children.remove(&raw(process.pid)).unwrap_or_default());
    }
    sessions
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
    use super::*;
    use crate::cli::system::ps;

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
        assert_eq!(members(&mut Membership::new(Some(10), &[]), &all), [10, 12, 8]);
    }

    #[test]
    fn only_the_session_of_a_switcher_outlasts_its_leader() {
        for (program, terminal, is_kept) in [
            ("/usr/bin/su", "?", true),
            ("runuser", "?", true),
            ("sudo", "pts/1", true),
            ("sudo", "?", false),
            ("sh", "?", false),
        ] {
            let mut membership = Membership::new(Some(10), &[]);
            let command = format!("10 5 5 S ? {program}");
            members(&mut membership, &[&command, &format!("11 10 11 Ss {terminal} sh")]);
            assert_eq!(members(&mut membership, &["12 1 11 S ? a"]) == [12], is_kept, "{program}");
            // The ID of an empty session can be reused.
            members(&mut membership, &[]);
            assert_eq!(membership.sessions().count(), 0);
        }
    }
}
