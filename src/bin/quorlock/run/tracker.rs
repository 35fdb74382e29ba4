//! Tracking of the command's descendants on systems without Linux's `/proc`, such as macOS.
//!
//! An orphan there is not reparented to quorlock, so the process tree does not lead to it. Two
//! things identify it instead:
//!
//! - Without a terminal, the job gets a process group of its own, which its orphans stay in. On a
//!   terminal it must share quorlock's group, or it could not read its input.
//! - Descendants outside the job's groups are found with `ps` and remembered. That happens before
//!   each signal and, on a terminal, periodically. A process that starts and loses its parent
//!   between two scans is missed.

use std::{
    io, mem,
    os::unix::process::CommandExt,
    process::{ChildStdin, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{
        Pid, Signal, kill_process, kill_process_group, test_kill_process, test_kill_process_group,
    },
};
use serde::{Deserialize, Serialize};

use super::{child::EXIT_REQUESTS, relay::Recipients, sweep::Job, watchdog::Watchdog};
use crate::{
    output::log,
    system::{
        processes::raw,
        ps::{self, Failure, ListedProcess},
        terminal,
    },
};

/// The known processes and process groups of a job.
#[derive(Debug)]
pub(super) struct Tracker {
    /// The command, until it has been reaped.
    command: Option<Pid>,
    /// The groups that contain only processes of the job: the one that quorlock created, if any,
    /// and the one that the command may create. A group is removed once its ID could be reused.
    groups: Vec<Pid>,
    /// The descendants outside `groups`, as of the last scan.
    others: Vec<ListedProcess>,
    /// Whether the command was started in quorlock's own process group.
    shares_group: bool,
    scanned_at: Instant,
    /// Whether the job was stopped for a scan.
    is_stopped: bool,
    was_killed: bool,
    warned_cannot_scan: bool,
}

/// A job as its [`Tracker`] last knew it.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct TrackedJob {
    command: Option<i32>,
    groups: Vec<i32>,
    /// The PID and the group of each descendant outside `groups`.
    others: Vec<(i32, i32)>,
}

impl TrackedJob {
    /// Returns the arguments with which `kill` reaches the command and its groups.
    pub(super) fn targets(&self) -> impl Iterator<Item = i32> {
        self.groups.iter().map(|group| -group).chain(self.command)
    }
}

impl Tracker {
    /// Spawns `command`, and returns its PID with its tracker.
    pub(super) fn spawn(
        command: &mut Command,
        watchdog: Option<&mut Watchdog>,
    ) -> io::Result<(Pid, Self)> {
        // Without the watchdog, a job in another group would survive a `KILL` for quorlock's group.
        let may_separate = watchdog.is_some() && !terminal::is_attached();
        let (group, _leader) = may_separate.then(create_group).and_then(Result::ok).unzip();
        if let (Some(group), Some(watchdog)) = (group, watchdog) {
            let job = TrackedJob { groups: vec![raw(group)], ..TrackedJob::default() };
            watchdog.aim(&Job::Tracked(job));
            command.process_group(raw(group));
        }
        let pid = Pid::from_child(&command.spawn()?);
        let tracker = Self::new(Some(pid), group.into_iter().chain([pid]).collect());
        Ok((pid, Self { shares_group: group.is_none(), ..tracker }))
    }

    fn new(command: Option<Pid>, groups: Vec<Pid>) -> Self {
        Self {
            command,
            groups,
            others: Vec::new(),
            shares_group: false,
            scanned_at: Instant::now(),
            is_stopped: false,
            was_killed: false,
            warned_cannot_scan: false,
        }
    }

    /// Describes the job for the watchdog.
    pub(super) fn job(&self) -> TrackedJob {
        TrackedJob {
            command: self.command.map(raw),
            groups: self.groups.iter().copied().map(raw).collect(),
            others: self.others.iter().map(|other| (raw(other.pid), other.group)).collect(),
        }
    }

    /// Kills `job`, whose quorlock has died, with the descendants that it has started since.
    pub(super) fn kill(job: &TrackedJob) {
        // `kill` takes group 1 to mean every process.
        let pid = |&number: &i32| if number > 1 { Pid::from_raw(number) } else { None };
        let groups = job.groups.iter().filter_map(pid).collect();
        let mut tracker = Self::new(job.command.as_ref().and_then(pid), groups);
        let mut known = job.others.clone();
        // A process can fork until it is stopped, so the last scan must find no new one.
        for _ in 0..KILL_SCANS_MAX {
            let Ok(all) = tracker.stop_and_list() else {
                break;
            };
            let stopped = mem::take(&mut tracker.others);
            tracker.others.extend(all.iter().filter(|it| known.contains(&(raw(it.pid), it.group))));
            tracker.others = tracker.find_others(all);
            if tracker.others.iter().all(|other| stopped.contains(other)) {
                break;
            }
            known = tracker.job().others;
        }
        tracker.signal(Signal::KILL, Recipients::All, |_| true);
    }

    /// Forgets what has exited, and scans for descendants if that is due. `is_running` is `false`
    /// once the command has been reaped.
    pub(super) fn update(&mut self, is_running: bool) {
        self.command = self.command.filter(|_| is_running);
        let exists = |group: Pid| test_kill_process_group(group) != Err(Errno::SRCH);
        self.groups.retain(|&group| Some(group) == self.command || exists(group));
        self.others.retain(|other| test_kill_process(other.pid) != Err(Errno::SRCH));
        let needs_scans = self.shares_group || !self.others.is_empty();
        if needs_scans && self.scanned_at.elapsed() >= SCAN_INTERVAL {
            self.record_scan(ps::list(SCAN_TIMEOUT));
        }
    }

    /// Scans for descendants if `signal` can turn them into orphans or must not miss any. The job
    /// may stay stopped after one of the [`EXIT_REQUESTS`], until this is called for `CONT`.
    pub(super) fn scan_before(&mut self, signal: Signal) {
        let all = match signal {
            Signal::CONT if mem::take(&mut self.is_stopped) => {
                return self.signal(signal, Recipients::All, |_| true);
            }
            Signal::CONT => return,
            // The supervisor repeats `KILL` whenever a child exits, so `ps` would keep it spinning.
            Signal::KILL if mem::replace(&mut self.was_killed, true) => return,
            Signal::KILL => self.stop_and_list(),
            _ => match ps::list(SCAN_TIMEOUT) {
                Err(Failure::Slow) if EXIT_REQUESTS.contains(&signal) => self.stop_and_list(),
                all => all,
            },
        };
        self.record_scan(all);
    }

    /// Lists the processes before a signal whose orphans no later scan could find. A stopped job
    /// does no work without the lock, so it can wait for a slow `ps`.
    fn stop_and_list(&mut self) -> Result<Vec<ListedProcess>, Failure> {
        self.is_stopped = true;
        self.signal(Signal::STOP, Recipients::All, |_| true);
        ps::list(STOPPED_SCAN_TIMEOUT)
    }

    fn record_scan(&mut self, all: Result<Vec<ListedProcess>, Failure>) {
        match all {
            Ok(all) => self.others = self.find_others(all),
            Err(_) if self.shares_group && !self.warned_cannot_scan => {
                self.warned_cannot_scan = true;
                log(
                    "warning: neither /proc nor ps lists the command's descendants, so they can outlive the lock",
                );
            }
            Err(_) => {}
        }
        self.scanned_at = Instant::now();
    }

    /// Sends `signal` once to the command, to its groups and to each other descendant that passes
    /// `filter`, if they are among `recipients`.
    pub(super) fn signal(
        &self,
        signal: Signal,
        recipients: Recipients,
        filter: impl Fn(&ListedProcess) -> bool,
    ) {
        let reached =
            self.groups.iter().filter(|&&group| kill_process_group(group, signal).is_ok());
        // While the command runs, it is in one of these groups if any of them exists.
        let reached_command = reached.count() > 0 || !recipients.include(self.shares_group);
        let command = self.command.filter(|_| !reached_command || signal == Signal::KILL);
        let others = self.others.iter().filter(|other| recipients.include(other.shares_group));
        let others = others.filter(|other| filter(other)).map(|other| other.pid);
        for pid in command.into_iter().chain(others) {
            // The process may have exited in the meantime.
            let _ = kill_process(pid, signal);
        }
    }

    /// Returns the result of a test signal for each process and group of the job.
    pub(super) fn probe(&self) -> Vec<Result<(), Errno>> {
        let processes = self.command.into_iter().chain(self.others.iter().map(|other| other.pid));
        let groups = self.groups.iter().copied().map(test_kill_process_group);
        processes.map(test_kill_process).chain(groups).collect()
    }

    /// Returns `true` if the command is in quorlock's process group, or was until it exited.
    pub(super) fn is_in_our_group(&self) -> bool {
        let leads_group = |command| test_kill_process_group(command) != Err(Errno::SRCH);
        self.shares_group && !self.command.is_some_and(leads_group)
    }

    /// Returns the job's processes in `all`, except the command, the members of its groups, and
    /// daemons with their descendants.
    fn find_others(&self, mut all: Vec<ListedProcess>) -> Vec<ListedProcess> {
        let is_covered = |entry: &ListedProcess| {
            Some(entry.pid) == self.command
                || self.groups.iter().any(|&group| raw(group) == entry.group)
        };
        // Comparing the group too guards against a reused PID.
        let is_known = |entry: &ListedProcess| {
            self.others.iter().any(|known| (known.pid, known.group) == (entry.pid, entry.group))
        };
        all.retain(|entry| !entry.is_daemon || is_covered(entry));
        let (mut found, mut rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|entry| is_covered(entry) || is_known(entry));
        let mut next = 0;
        while let Some(parent) = found.get(next).map(|entry| raw(entry.pid)) {
            found.extend(rest.iter().filter(|entry| entry.parent == parent));
            rest.retain(|entry| entry.parent != parent);
            next += 1;
        }
        found.retain(|entry| !is_covered(entry));
        found
    }
}

/// Creates a process group and returns its ID. Its leader exits when the pipe is dropped.
///
/// The command must not be the leader, because a leader cannot start a session. `setsid PROGRAM`
/// would then fork and exit at once, which releases the lock.
fn create_group() -> io::Result<(Pid, ChildStdin)> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "read -r line"]).env_clear().process_group(0);
    let mut shell =
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let input = shell.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    Ok((Pid::from_child(&shell), input))
}

/// The limit on scans before an abandoned job is killed. Two or three suffice, unless a process of
/// another user, which cannot be stopped, keeps forking.
const KILL_SCANS_MAX: usize = 10;

/// The time between periodic scans. Each starts a `ps` process, so a much shorter interval would
/// cost noticeable CPU time.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for `ps` while the job runs. It delays the next signal, so it is less than the
/// margin between `KILL` and the expiry of a lock with the default TTL.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest wait for `ps` while the job is stopped. After that, `ps` is taken to hang.
const STOPPED_SCAN_TIMEOUT: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    fn entry((pid, parent, group): (i32, i32, i32)) -> ListedProcess {
        let pid = Pid::from_raw(pid).unwrap();
        ListedProcess {
            pid,
            parent,
            group,
            is_daemon: false,
            shares_terminal: true,
            shares_group: group == 5,
        }
    }

    #[test]
    fn descendants_are_remembered_after_their_parent_exits() {
        let command = Pid::from_raw(10);
        let mut tracker = Tracker {
            command,
            groups: Vec::from_iter(command),
            others: Vec::new(),
            shares_group: true,
            scanned_at: Instant::now(),
            is_stopped: false,
            was_killed: false,
            warned_cannot_scan: false,
        };
        // Process 6 is another member of quorlock's pipeline, and 13 is a daemon.
        let all = [(5, 2, 5), (6, 2, 5), (10, 5, 5), (11, 10, 5), (12, 11, 12), (14, 13, 13)];
        let daemon = ListedProcess { is_daemon: true, ..entry((13, 10, 13)) };
        tracker.others = tracker.find_others(all.map(entry).into_iter().chain([daemon]).collect());
        assert_eq!(tracker.others, [(11, 10, 5), (12, 11, 12)].map(entry));

        // The command has exited, 11 has started a child, and an unrelated process has reused 12.
        tracker.command = None;
        let all = [(5, 2, 5), (6, 2, 5), (11, 1, 5), (12, 1, 7), (15, 11, 5)];
        assert_eq!(
            tracker.find_others(all.map(entry).into()),
            [(11, 1, 5), (15, 11, 5)].map(entry)
        );
    }
}
