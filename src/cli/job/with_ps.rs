//! The back end for systems without Linux's `/proc`, such as macOS.
//!
//! An orphan there is not reparented to quorlock, so the process tree does not lead to it. Two
//! things identify it instead:
//!
//! - Without a terminal, the job gets a process group of its own, which its orphans stay in. On a
//!   terminal it must share quorlock's group, or it could not read its input.
//! - Descendants outside the job's groups are found with `ps` and remembered. That happens before
//!   each signal, and periodically. A process that starts and loses its parent between two scans
//!   is missed.
//!
//! quorlock can name only the daemons that a scan has seen while they had their parent.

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

use super::{
    description::{Description, TrackedJob},
    exec::Invocation,
    membership::{Member, Membership, Route, Selection},
    relay::Recipients,
    switched,
    tracker::Tracker,
    watchdog::Watchdog,
};
use crate::cli::{
    output::log,
    system::{
        children,
        processes::{Process, raw},
        ps::{self, Failure},
        signals::EXIT_REQUESTS,
        terminal,
    },
};

/// The known processes and process groups of a job.
#[derive(Debug)]
pub(super) struct PsTracker {
    /// The command, until it has been reaped.
    command: Option<Pid>,
    /// The groups that contain only processes of the job: the one that quorlock created, if any,
    /// and the one that the command may create. A group is removed once its ID could be reused.
    groups: Vec<Pid>,
    /// The command and the processes in `groups`, as of the last scan.
    grouped: Vec<Member>,
    /// The descendants outside `groups`, as of the last scan.
    others: Vec<Member>,
    /// The daemons that any scan has found, and that still existed at the last one.
    daemons: Vec<Process>,
    membership: Membership,
    /// Whether the command was started in quorlock's own process group.
    shares_group: bool,
    scanned_at: Instant,
    /// Whether the job was stopped for a scan.
    is_stopped: bool,
    was_killed: bool,
    warned_cannot_scan: bool,
}

/// Kills `job`, whose quorlock has died, with the descendants that it has started since.
pub(super) fn kill(job: &TrackedJob) {
    let groups = job.groups.iter().copied().filter_map(target).collect();
    let mut tracker = PsTracker::new(job.command.and_then(target), groups, &job.sessions);
    let mut known = job.others.clone();
    // A process can fork until it is stopped, so the last scan must find no new one.
    for _ in 0..KILL_SCANS_MAX {
        let Ok(all) = tracker.stop_and_list() else {
            break;
        };
        let stopped = tracker.known();
        tracker.find_others(&all, &known);
        known = tracker.known();
        if known.iter().all(|other| stopped.contains(other)) {
            break;
        }
    }
    tracker.send(Signal::KILL, Recipients::All, |_| true);
}

impl Tracker for PsTracker {
    fn needs_our_group() -> bool {
        terminal::is_attached()
    }

    fn spawn(invocation: &Invocation, watchdog: Option<&mut Watchdog>) -> io::Result<(Pid, Self)> {
        let mut command = invocation.prepare(None);
        // Without the watchdog, a job in another group would survive a `KILL` for quorlock's group.
        let may_separate = watchdog.is_some() && !Self::needs_our_group();
        let (group, _leader) = may_separate.then(create_group).and_then(Result::ok).unzip();
        if let (Some(group), Some(watchdog)) = (group, watchdog) {
            let job = TrackedJob { groups: vec![raw(group)], ..TrackedJob::default() };
            watchdog.aim(Description::Tracked(job));
            command.process_group(raw(group));
        }
        let pid = Pid::from_child(&command.spawn()?);
        let tracker = Self::new(Some(pid), group.into_iter().chain([pid]).collect(), &[]);
        Ok((pid, Self { shares_group: group.is_none(), ..tracker }))
    }

    fn update(&mut self, is_running: bool, _unrelated: &[Pid]) {
        let has_just_exited = !is_running && self.command.take().is_some();
        let exists = |group: Pid| test_kill_process_group(group) != Err(Errno::SRCH);
        self.groups.retain(|&group| Some(group) == self.command || exists(group));
        self.others.retain(|other| test_kill_process(other.process.pid) != Err(Errno::SRCH));
        // The remaining processes may have children that are about to become orphans too.
        if has_just_exited && self.has_processes() || self.scanned_at.elapsed() >= SCAN_INTERVAL {
            self.record_scan(ps::list(SCAN_TIMEOUT));
        }
    }

    fn poll_interval(&self) -> Duration {
        // Only the exit of quorlock's own child raises a signal.
        if self.command.is_none() {
            return ORPHAN_POLL;
        }
        SCAN_INTERVAL.saturating_sub(self.scanned_at.elapsed())
    }

    fn describe(&self) -> Description {
        Description::Tracked(TrackedJob {
            command: self.command.map(raw),
            groups: self.groups.iter().copied().map(raw).collect(),
            others: self.known(),
            sessions: self.membership.sessions().collect(),
        })
    }

    /// Scans for descendants if `signal` can turn them into orphans or must not miss any. The job
    /// may stay stopped after one of the [`EXIT_REQUESTS`], until this is called for `CONT`.
    fn prepare_for(&mut self, signal: Signal) {
        let all = match signal {
            Signal::CONT if mem::take(&mut self.is_stopped) => {
                return self.send(signal, Recipients::All, |_| true);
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

    fn signal(&mut self, signal: Signal, recipients: Recipients) -> bool {
        self.prepare_for(signal);
        self.send(signal, recipients, |member| member.route(signal) == Route::Direct);
        switched::signal_sessions(signal, &self.others, ps::find);
        self.command.is_none_or(|command| test_kill_process(command) != Err(Errno::PERM))
    }

    fn stop(&mut self, signal: Signal, recipients: Recipients) {
        self.prepare_for(signal);
        self.send(signal, recipients, |member| !member.has_other_terminal);
    }

    fn probe(&mut self) -> Vec<Result<(), Errno>> {
        let processes =
            self.command.into_iter().chain(self.others.iter().map(|other| other.process.pid));
        let groups = self.groups.iter().copied().chain(self.session_groups());
        processes.map(test_kill_process).chain(groups.map(test_kill_process_group)).collect()
    }

    fn has_processes(&mut self) -> bool {
        self.probe().iter().any(|result| *result != Err(Errno::SRCH))
    }

    fn remaining(&mut self) -> Selection {
        let exists = |process: &Process| test_kill_process(process.pid) != Err(Errno::SRCH);
        let seen = self.grouped.iter().chain(&self.others);
        Selection {
            members: seen.filter(|member| exists(&member.process)).cloned().collect(),
            daemons: self.daemons.iter().filter(|daemon| exists(daemon)).cloned().collect(),
        }
    }

    fn shares_group(&self) -> bool {
        let leads_group = |command| test_kill_process_group(command) != Err(Errno::SRCH);
        self.shares_group && !self.command.is_some_and(leads_group)
    }

    fn is_stopped(&mut self) -> bool {
        true
    }
}

impl PsTracker {
    fn new(command: Option<Pid>, groups: Vec<Pid>, sessions: &[i32]) -> Self {
        Self {
            command,
            groups,
            grouped: Vec::new(),
            others: Vec::new(),
            daemons: Vec::new(),
            membership: Membership::new(command.map(raw), sessions),
            shares_group: false,
            scanned_at: Instant::now(),
            is_stopped: false,
            was_killed: false,
            warned_cannot_scan: false,
        }
    }

    /// Lists the processes before a signal whose orphans no later scan could find. A stopped job
    /// does no work without the lock, so it can wait for a slow `ps`.
    fn stop_and_list(&mut self) -> Result<Vec<Process>, Failure> {
        self.is_stopped = true;
        self.send(Signal::STOP, Recipients::All, |_| true);
        ps::list(STOPPED_SCAN_TIMEOUT)
    }

    fn record_scan(&mut self, all: Result<Vec<Process>, Failure>) {
        match all {
            Ok(all) => self.find_others(&all, &self.known()),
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
    fn send(&self, signal: Signal, recipients: Recipients, filter: impl Fn(&Member) -> bool) {
        let others =
            self.others.iter().filter(|it| recipients.include(it.shares_group) && filter(it));
        let mut others: Vec<_> = others.map(|other| other.process.pid).collect();
        if signal == Signal::CONT {
            // Children come first, because `su` stops itself if it finds its child stopped.
            while let Some(pid) = others.pop() {
                let _ = kill_process(pid, signal);
            }
        }
        let reached =
            self.groups.iter().filter(|&&group| kill_process_group(group, signal).is_ok());
        // While the command runs, it is in one of these groups if any of them exists.
        let reached_command = reached.count() > 0 || !recipients.include(self.shares_group);
        let command = if !reached_command || signal == Signal::KILL { self.command } else { None };
        for pid in command.into_iter().chain(others) {
            // The process may have exited in the meantime.
            let _ = kill_process(pid, signal);
        }
        if signal == Signal::KILL {
            for group in self.session_groups() {
                let _ = kill_process_group(group, signal);
            }
        }
    }

    /// Returns the leader's group of each session, which can have processes that no scan has seen.
    fn session_groups(&self) -> impl Iterator<Item = Pid> {
        self.membership.sessions().filter_map(target)
    }

    /// Returns the PID and the group of each of `others`. The group guards against a reused PID.
    fn known(&self) -> Vec<(i32, i32)> {
        self.others.iter().map(|other| (raw(other.process.pid), other.process.group)).collect()
    }

    /// Replaces `others` from the scan `all`. The `known` processes may have lost their parents.
    fn find_others(&mut self, all: &[Process], known: &[(i32, i32)]) {
        let is_covered = |process: &Process| {
            Some(process.pid) == self.command
                || self.groups.iter().any(|&group| raw(group) == process.group)
        };
        let is_known = |it: &Process| is_covered(it) || known.contains(&(raw(it.pid), it.group));
        let Selection { members, daemons } = self.membership.select(all, is_known);
        let is_daemon = |process: &&Process| {
            process.leads_session()
                && self.daemons.iter().chain(&daemons).any(|it| it.pid == process.pid)
        };
        self.daemons = all.iter().filter(is_daemon).cloned().collect();
        let running = members.into_iter().filter(|member| !member.process.is_zombie());
        (self.grouped, self.others) = running.partition(|member| is_covered(&member.process));
    }
}

/// Converts the ID of a process or group, except 1, which `kill` takes to mean every process.
fn target(id: i32) -> Option<Pid> {
    if id > 1 { Pid::from_raw(id) } else { None }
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
    children::abandon(&shell);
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

/// The interval for checking whether orphans have exited, which adds little to the job's duration.
const ORPHAN_POLL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    fn scan(tracker: &mut PsTracker, rows: &[&str]) -> Vec<(i32, i32)> {
        tracker.record_scan(Ok(rows.iter().map(|row| ps::parse(row).unwrap()).collect()));
        tracker.known()
    }

    #[test]
    fn descendants_are_remembered_after_their_parent_exits() {
        let command = Pid::from_raw(10);
        let mut tracker = PsTracker::new(command, Vec::from_iter(command), &[]);
        // Process 6 is another member of quorlock's pipeline, and 13 is a daemon.
        let all = [
            "6 2 5 S ?",
            "10 5 5 S ?",
            "11 10 5 S ?",
            "12 11 12 S ?",
            "13 10 13 Ss ?",
            "14 13 13 S ?",
        ];
        assert_eq!(scan(&mut tracker, &all), [(11, 5), (12, 12)]);

        // The command has exited, 11 has started a child, and an unrelated process has reused 12.
        tracker.command = None;
        let all = ["6 2 5 S ?", "11 1 5 S ?", "12 1 7 S ?", "15 11 5 S ?"];
        assert_eq!(scan(&mut tracker, &all), [(11, 5), (15, 5)]);
    }
}
