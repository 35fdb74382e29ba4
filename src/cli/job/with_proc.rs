//! The back end for Linux's `/proc`.
//!
//! quorlock is a subreaper, so the process tree leads to every descendant, even to an orphan. After
//! quorlock has died, the job's [`Mark`] takes the place of the tree.

use std::{
    collections::BTreeSet,
    io,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, getpid, kill_process, test_kill_process, test_kill_process_group},
};

use super::{
    chase,
    description::{Description, MarkedJob},
    exec::Invocation,
    mark::Mark,
    membership::{self, Member, Membership, Route, Selection},
    newcomers::Newcomers,
    relay::Recipients,
    switched,
    tracker::Tracker,
    watchdog::Watchdog,
};
use crate::cli::system::{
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
    /// The time at which the command started or, if it has been reaped, exited.
    changed_at: Instant,
    /// The time of the next search for sessions.
    next_scan: Instant,
    newcomers: Option<Newcomers>,
    /// The number of processes that the last search for sessions has read.
    scan_len: usize,
    /// A process of the job from the last scan. While it stays as it is, the job has not ended.
    straggler: Option<Process>,
}

/// Kills `job`, whose quorlock cannot, including the processes that it starts meanwhile.
///
/// `reaper` is that quorlock, unless it has died. The search then starts with its descendants,
/// because the lock could expire during a scan of all processes on a busy host.
pub(super) fn kill(job: &MarkedJob, reaper: Option<Pid>) {
    let this = processes::find(getpid());
    let is_member = |it: &Process| {
        membership::is_in_our_session(it, this.as_ref(), job.command) && job.is_marked(it.pid)
    };
    // A script dies with its new child, so that it starts no further step. `STOP` would let the
    // kernel hang up the group of quorlock's caller.
    let kill_branch = |new: Process| {
        if is_member(&new) {
            let parent = Pid::from_raw(new.parent).and_then(processes::find).filter(is_member);
            let mut branch = processes::tree_of(parent.unwrap_or(new).pid).unwrap_or_default();
            branch.extend(this.clone());
            kill_members(job, &mut job.membership(), &branch);
        }
    };
    chase::during(|| scan_and_kill(job, reaper), kill_branch);
}

fn scan_and_kill(job: &MarkedJob, mut reaper: Option<Pid>) {
    let mut membership = job.membership();
    let mut seen = BTreeSet::new();
    let mut quiet_scans = 0;
    for _ in 0..SCANS_MAX {
        quiet_scans += 1;
        let children = job.children.iter().copied().filter_map(Pid::from_raw).collect();
        let tree = reaper.take().and_then(processes::tree_of);
        let scan = tree.unwrap_or_else(|| processes::all_with_hidden(children));
        for pid in kill_members(job, &mut membership, &scan) {
            if seen.insert(raw(pid)) {
                quiet_scans = 0;
            }
        }
        if quiet_scans == QUIET_SCANS {
            break;
        }
    }
}

/// Kills the members of `job` in `scan`, and returns those that the signal has reached.
fn kill_members(job: &MarkedJob, membership: &mut Membership, scan: &[Process]) -> Vec<Pid> {
    let members = membership.select(scan, |process| job.includes(process.pid)).members;
    let pids = members.into_iter().map(|member| member.process.pid);
    pids.filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).collect()
}

impl Tracker for ProcTracker {
    fn needs_our_group() -> bool {
        true
    }

    fn spawn(invocation: &Invocation, watchdog: Option<&mut Watchdog>) -> io::Result<(Pid, Self)> {
        let mut mark = None;
        if let Some(watchdog) = watchdog {
            mark = Mark::random();
            watchdog.aim(Description::Marked(MarkedJob { mark, ..MarkedJob::default() }));
        }
        let newcomers = Newcomers::start();
        let command = Pid::from_child(&invocation.prepare(mark).spawn()?);
        let membership = Membership::new(Some(raw(command)), &[]);
        let changed_at = Instant::now();
        let tracker = Self {
            command,
            is_running: true,
            unrelated: Vec::new(),
            mark,
            membership,
            changed_at,
            next_scan: changed_at + SCAN_INTERVAL_MIN,
            newcomers,
            scan_len: 0,
            straggler: None,
        };
        Ok((command, tracker))
    }

    fn update(&mut self, is_running: bool, unrelated: &[Pid]) {
        // A daemon may call `setsid` only after the command has exited, and that raises no signal.
        if self.is_running && !is_running {
            self.changed_at = Instant::now();
            self.next_scan = self.changed_at + SCAN_INTERVAL_MIN;
        }
        self.is_running = is_running;
        self.unrelated = unrelated.to_vec();
        if self.poll_interval().is_zero() {
            if self.may_have_other_sessions() {
                self.update_sessions();
            }
            let interval =
                (self.changed_at.elapsed() / 2).clamp(SCAN_INTERVAL_MIN, SCAN_INTERVAL_MAX);
            self.next_scan = Instant::now() + interval;
        }
    }

    fn record_orphan(&mut self, pid: Pid) {
        // The group of a session's leader has the session's ID.
        if test_kill_process_group(pid) != Err(Errno::SRCH) {
            self.membership.daemon_sessions.insert(raw(pid));
        }
    }

    fn poll_interval(&self) -> Duration {
        self.next_scan.saturating_duration_since(Instant::now())
    }

    fn describe(&self) -> Description {
        Description::Marked(MarkedJob {
            mark: self.mark,
            command: self.membership.command,
            children: self.children().into_iter().map(raw).collect(),
            sessions: self.membership.sessions().collect(),
            daemon_sessions: self.membership.daemon_sessions.iter().copied().collect(),
        })
    }

    fn prepare_for(&mut self, _signal: Signal) {
        self.update_sessions();
    }

    fn signal(&mut self, signal: Signal, recipients: Recipients) -> bool {
        if signal == Signal::CONT {
            // Children come first, because `su` stops itself if it finds its child stopped.
            let members = self.members_among(recipients, signal);
            self.signal_descendants(signal, members.iter().rev());
            return self.signal_command(signal, recipients);
        }
        // The list must precede the signal, or it could include the clean-up that a handler starts.
        // Meanwhile the command is stopped if it is to exit, so that it starts no unlisted process.
        let ends_job = EXIT_REQUESTS.contains(&signal) || signal == Signal::KILL;
        if ends_job {
            self.signal_command(Signal::STOP, recipients);
        }
        let members = self.members_among(recipients, signal);
        let is_permitted = self.signal_command(signal, recipients);
        self.signal_descendants(signal, members.iter());
        switched::signal_sessions(signal, &members, |pid, _| processes::find(pid));
        is_permitted
    }

    fn stop(&mut self, signal: Signal, recipients: Recipients) {
        for member in
            self.members_among(recipients, signal).iter().filter(|it| !it.has_other_terminal)
        {
            let _ = kill_process(member.process.pid, signal);
        }
    }

    fn probe(&mut self) -> Vec<Result<(), Errno>> {
        self.members().iter().map(|member| test_kill_process(member.process.pid)).collect()
    }

    fn has_processes(&mut self) -> bool {
        // Every descendant leads to a child, so a job that leaves nothing behind needs no scan.
        let is_unrelated = |child: &Pid| self.unrelated.contains(child);
        if processes::listed_children().is_some_and(|children| children.iter().all(is_unrelated)) {
            return false;
        }
        if !self.straggler.as_ref().is_some_and(Process::is_still_in_session) {
            // A child may have forked during the scan, so it counts until it has been reaped. Any
            // other zombie must not count, because its parent may be a daemon that never reaps it.
            let counts =
                |process: &Process| !process.is_zombie() || process.parent == raw(getpid());
            self.straggler = self.members().into_iter().map(|member| member.process).find(counts);
        }
        self.straggler.is_some()
    }

    fn remaining(&mut self) -> Selection {
        self.select(&self.scan())
    }

    fn shares_group(&self) -> bool {
        !self.is_running
            || processes::find(self.command).is_none_or(|it| it.group == processes::own_group())
    }

    fn is_stopped(&mut self) -> bool {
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

    fn signal_descendants<'a>(&self, signal: Signal, members: impl Iterator<Item = &'a Member>) {
        let direct = members.filter(|it| it.route(signal) == Route::Direct);
        for member in direct.filter(|it| !self.is_running || it.process.pid != self.command) {
            // The process may have exited in the meantime.
            let _ = kill_process(member.process.pid, signal);
        }
    }

    /// Records the job's sessions ahead of a signal for the whole group, which can kill `su`.
    fn update_sessions(&mut self) {
        let has_sessions = |tree: &[Process]| {
            let is_in_tree = |id| tree.iter().any(|process| process.session == Some(id));
            self.membership.sessions().all(is_in_tree)
        };
        // Only a full scan can show that a session has ended.
        let scan = match processes::tree_of(getpid()) {
            Some(tree) if has_sessions(&tree) => tree,
            _ => self.scan(),
        };
        self.select(&scan);
        self.scan_len = scan.len();
    }

    /// Returns `false` if no session has started or ended, so that a scan is unnecessary.
    fn may_have_other_sessions(&mut self) -> bool {
        let Some(newcomers) = &mut self.newcomers else { return true };
        // A group lies within one session, and the leader's group has the session's ID.
        let may_have_ended = |leader| test_kill_process_group(leader) == Err(Errno::SRCH);
        newcomers.may_lead_session(self.scan_len * PIDS_PER_SCANNED_PROCESS)
            || self.membership.sessions().filter_map(Pid::from_raw).any(may_have_ended)
    }

    fn members_among(&mut self, recipients: Recipients, signal: Signal) -> Vec<Member> {
        let mut members = self.members();
        match recipients {
            // The command has the signal already, so a newer group is part of its clean-up.
            Recipients::OtherGroups { since } if self.is_running && self.shares_group() => {
                let time = processes::uptime().saturating_sub(since.elapsed());
                let old = processes::groups_from_before(members.iter().map(|it| &it.process), time);
                members.retain(|member| old.contains(&member.process.group));
                // So has the command of `su`, whose clean-up stays in an old group.
                members.retain(|it| it.route(signal) == Route::Direct || it.process.predates(time));
            }
            _ => {}
        }
        members.retain(|member| recipients.include(member.shares_group));
        members
    }

    fn members(&mut self) -> Vec<Member> {
        self.select(&self.scan()).members
    }

    fn scan(&self) -> Vec<Process> {
        processes::all_with_hidden(self.children())
    }

    /// Returns the command and the orphans that this process has adopted.
    fn children(&self) -> Vec<Pid> {
        let running = self.is_running.then_some(self.command);
        let mut children = processes::listed_children().unwrap_or_else(|| Vec::from_iter(running));
        children.retain(|child| !self.unrelated.contains(child));
        children
    }

    fn select(&mut self, scan: &[Process]) -> Selection {
        // The kernel reuses no PID that still names a session.
        if !self.is_running && scan.iter().any(|process| process.pid == self.command) {
            self.membership.command = None;
        }
        let this = raw(getpid());
        let is_known = |it: &Process| it.parent == this && !self.unrelated.contains(&it.pid);
        self.membership.select(scan, is_known)
    }
}

/// The bounds of the time between searches for sessions. It grows after the command's start and
/// after its exit, because most changes follow those, and a long job should cost little CPU time.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(20);
const SCAN_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The number of new PIDs that cost as much to examine as one process costs in a scan. A scan reads
/// two files and a directory for each process, whereas most new PIDs take one system call.
const PIDS_PER_SCANNED_PROCESS: usize = 32;

/// The number of consecutive scans that must find nothing new. A single one misses the child of a
/// process that forks and exits during it.
const QUIET_SCANS: u32 = 2;

/// The limit on scans. It is reached only if a process that cannot be killed keeps forking.
const SCANS_MAX: u32 = 100;
