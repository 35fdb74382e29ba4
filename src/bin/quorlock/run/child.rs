//! The command's process and its descendants.
//!
//! As with `flock(1)`, the command stays in quorlock's process group: both can use the terminal,
//! both receive its signals, and killing the group kills both. To signal the command without
//! signalling itself, quorlock therefore signals each descendant individually. On Linux it becomes
//! a subreaper, so that orphaned descendants can still be found. Without `/proc`, a [`Tracker`]
//! finds them instead. If quorlock dies, a [`Watchdog`] kills them.

use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt,
    task::Waker,
    time::Duration,
};

use quorlock::LockGuard;
use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getpid, kill_process,
        test_kill_process, wait, waitid,
    },
};

use super::{
    exec,
    mark::Mark,
    policy::HoldPolicy,
    relay::{Recipients, Relay},
    sweep::{Job, MarkedJob},
    tracker::Tracker,
    watchdog::Watchdog,
    witness::Witness,
};
use crate::{
    exit::{self, Exit, Failure},
    system::{
        processes::{self, Process, raw},
        terminal,
    },
};

/// The signals with which users and service managers ask a process to exit.
pub(super) const EXIT_REQUESTS: [Signal; 4] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];

/// The environment variable that passes the locked resources, one per line, to the child command
/// and to any nested `quorlock`.
pub(crate) const RESOURCE: &str = "QUORLOCK_RESOURCE";
/// The environment variable that passes the lock token to the child command.
pub(crate) const TOKEN: &str = "QUORLOCK_TOKEN";
/// The environment variable that passes the lock tokens of outer `quorlock run` processes to the
/// child command, separated by spaces. The innermost lock's token is in [`TOKEN`] instead.
pub(crate) const OUTER_TOKENS: &str = "QUORLOCK_OUTER_TOKENS";

/// Returns the lock tokens of all enclosing `quorlock run` processes, separated by spaces.
///
/// Returns `None` if the environment variable [`TOKEN`] is unset. A user can unset it to turn off
/// the detection of nested locks.
pub(crate) fn enclosing_tokens() -> Option<String> {
    let token = env::var(TOKEN).ok()?;
    let outer = env::var(OUTER_TOKENS).ok();
    Some(Vec::from_iter(outer.into_iter().chain([token])).join(" "))
}

/// The command that runs under the lock.
#[derive(Debug)]
pub(crate) struct Child {
    pid: Pid,
    /// The exit status, once the command has been reaped. After that, `pid` may be reused by
    /// another process.
    end: Option<Exit>,
    /// Children of this process that do not belong to the command. They are the helpers, and any
    /// that a shell spawned before it executed quorlock (`run … > >(tee log)`).
    unrelated: Vec<Pid>,
    /// Set if `/proc` is not usable.
    tracker: Option<Tracker>,
    mark: Option<Mark>,
    watchdog: Option<Watchdog>,
    /// The signals on their way to the job.
    pub(super) relay: Relay,
}

impl Child {
    /// Spawns `command` with the lock's details added to its environment and the `hidden` variables
    /// removed. No step after the spawn can fail, so an error never leaves the command running
    /// unwatched.
    ///
    /// Must be called from the main thread: on Linux the command is killed when the thread that
    /// spawned it exits.
    pub(crate) fn start(
        command: &[OsString],
        guard: &LockGuard,
        policy: HoldPolicy,
        hidden: &[&str],
        waker: &Waker,
    ) -> Result<Self, Failure> {
        let mut unrelated = own_children();
        let shares_group = processes::is_proc_usable() || terminal::is_attached();
        let witness = shares_group.then(|| Witness::start(waker.clone())).and_then(Result::ok);
        unrelated.extend(witness.as_ref().map(Witness::pid));
        let mut watchdog = Watchdog::start().ok();
        unrelated.extend(watchdog.as_ref().and_then(Watchdog::pid));
        // If this fails, orphaned descendants cannot be found.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
        let mark = Mark::random().filter(|_| watchdog.is_some() && processes::is_proc_usable());
        let mut builder = exec::bound_to_parent(command, mark);
        let resources = guard.resources().collect::<Vec<_>>().join(&b'\n');
        builder.env(RESOURCE, OsStr::from_bytes(&resources));
        builder.env(TOKEN, guard.token().as_str());
        let optional_vars = [
            (OUTER_TOKENS, enclosing_tokens()),
            ("QUORLOCK_FENCING_TOKEN", guard.fencing_token().map(|token| token.get().to_string())),
            ("QUORLOCK_DEADLINE", policy.deadline().map(|secs| secs.to_string())),
        ];
        for (variable, value) in optional_vars {
            match value {
                Some(value) => builder.env(variable, value),
                // Do not let the command inherit the value of an enclosing lock.
                None => builder.env_remove(variable),
            };
        }
        for variable in hidden {
            builder.env_remove(variable);
        }
        let spawned = if processes::is_proc_usable() {
            if let Some(watchdog) = &mut watchdog {
                watchdog.aim(&Job::Marked(MarkedJob { mark, ..MarkedJob::default() }));
            }
            builder.spawn().map(|process| (Pid::from_child(&process), None))
        } else {
            Tracker::spawn(&mut builder, watchdog.as_mut()).map(|(pid, it)| (pid, Some(it)))
        };
        let (pid, tracker) = spawned.map_err(|error| match error.kind() {
            // The command was spawned directly: quorlock's own executable would have been found.
            io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
                exec::cannot_execute(command, &error)
            }
            _ => Failure::system(format_args!("cannot start a process: {error}")),
        })?;
        let relay = Relay::new(witness);
        let mut child = Self { pid, end: None, unrelated, tracker, mark, watchdog, relay };
        child.update_watchdog();
        Ok(child)
    }

    /// Reaps all exited children and returns the command's exit status, if it has exited.
    pub(crate) fn try_wait(&mut self) -> Option<Exit> {
        reap(|pid, status| {
            if pid == self.pid {
                self.end = Some(exit_of(status));
            }
            self.unrelated.retain(|&other| other != pid);
            if status.signaled() && self.watchdog.as_ref().and_then(Watchdog::pid) == Some(pid) {
                // The new process could get the old one's PID, which a drop would kill.
                self.watchdog = None;
                self.watchdog = Watchdog::start().ok();
                self.unrelated.extend(self.watchdog.as_ref().and_then(Watchdog::pid));
            }
        });
        if let Some(tracker) = &mut self.tracker {
            tracker.update(self.end.is_none());
        }
        self.update_watchdog();
        self.end
    }

    /// Returns the longest time for which an exit can go unnoticed without a call to
    /// [`try_wait`](Self::try_wait). Only the exit of quorlock's own child raises a signal.
    pub(crate) fn poll_interval(&self) -> Duration {
        if self.tracker.is_some() && self.end.is_some() { ORPHAN_POLL } else { Duration::MAX }
    }

    /// Sends `signal` to the command and its descendants, except those that have daemonized.
    /// Returns `false` if quorlock lacks permission to signal the command itself.
    pub(crate) fn signal(&mut self, signal: Signal) -> bool {
        self.signal_job(signal, Recipients::All)
    }

    /// Sends `signal` like [`signal`](Self::signal), but only to `recipients`. The caller must send
    /// `CONT` after one of the [`EXIT_REQUESTS`].
    pub(super) fn signal_job(&mut self, signal: Signal, recipients: Recipients) -> bool {
        if let Some(tracker) = &mut self.tracker {
            tracker.scan_before(signal);
            tracker.signal(signal, recipients, |_| true);
            return self.can_signal();
        }
        // The list must precede the signal, or it could include the clean-up that a handler starts.
        // Meanwhile the command is stopped if it is to exit, so that it starts no unlisted process.
        if EXIT_REQUESTS.contains(&signal) || signal == Signal::KILL {
            self.signal_command(Signal::STOP, recipients);
        }
        let members = self.members_among(recipients);
        let is_permitted = self.signal_command(signal, recipients);
        for member in members.filter(|member| member.pid != self.pid) {
            // The process may have exited in the meantime.
            let _ = kill_process(member.pid, signal);
        }
        is_permitted
    }

    /// Sends `signal` to the command alone, if it is running and among `recipients`. Returns
    /// `false` if quorlock lacks permission.
    pub(super) fn signal_command(&mut self, signal: Signal, recipients: Recipients) -> bool {
        if let Some(tracker) = &mut self.tracker {
            tracker.scan_before(signal);
        }
        self.end.is_some()
            || !recipients.include(self.shares_group())
            || kill_process(self.pid, signal) != Err(Errno::PERM)
    }

    /// Sends a stop signal to the command and its descendants, except those that are in a different
    /// Unix session than quorlock.
    ///
    /// Processes on a separate pseudo-terminal are skipped. Their parent (such as `sudo`) suspends
    /// them itself and misbehaves if they are also stopped from outside.
    pub(super) fn stop(&mut self, signal: Signal, recipients: Recipients) {
        if let Some(tracker) = &mut self.tracker {
            tracker.scan_before(signal);
            return tracker.signal(signal, recipients, |process| process.shares_terminal);
        }
        let ours = processes::find(getpid()).map(|process| process.session);
        let members = self.members_among(recipients);
        for member in members.filter(|member| ours.is_none_or(|ours| member.session == ours)) {
            let _ = kill_process(member.pid, signal);
        }
    }

    /// Returns `false` if quorlock lacks permission to signal the running command, for example
    /// because it runs as another user (`sudo`).
    pub(crate) fn can_signal(&self) -> bool {
        self.end.is_some() || test_kill_process(self.pid) != Err(Errno::PERM)
    }

    /// Returns `true` if the command and its descendants have exited. Ignores daemonized processes
    /// and those that quorlock may not signal.
    pub(crate) fn is_gone(&self) -> bool {
        !self.probe().iter().any(Result::is_ok)
    }

    /// Returns `true` if the command or a descendant still runs, even as another user. Ignores
    /// daemonized processes.
    pub(crate) fn has_processes(&self) -> bool {
        self.probe().iter().any(|result| *result != Err(Errno::SRCH))
    }

    /// Returns the results of test signals for the command and its descendants.
    fn probe(&self) -> Vec<Result<(), Errno>> {
        match &self.tracker {
            Some(tracker) => tracker.probe(),
            None => self.members().iter().map(|member| test_kill_process(member.pid)).collect(),
        }
    }

    /// Returns `true` if signals for quorlock's group reach the command directly. They do not if
    /// it has created its own process group, as `timeout` does. Also returns `true` if the command
    /// has exited.
    pub(crate) fn shares_group(&self) -> bool {
        if let Some(tracker) = &self.tracker {
            return tracker.is_in_our_group();
        }
        let command = processes::find(self.pid).filter(|_| self.end.is_none());
        command.is_none_or(|command| command.group == processes::own_group())
    }

    /// Returns `true` if the command has exited, is stopped, or is blocked in `vfork` on a stopped
    /// child. Without `/proc`, the command always counts as stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        if self.end.is_some() || self.tracker.is_some() {
            return true;
        }
        let members = self.members();
        let command = members.iter().find(|member| member.pid == self.pid);
        command.is_some_and(|command| {
            let is_child = |member: &&Process| member.parent == raw(command.pid);
            command.is_stopped()
                || command.is_uninterruptible()
                    && members.iter().filter(is_child).any(Process::is_stopped)
        })
    }

    fn members_among(&self, recipients: Recipients) -> impl Iterator<Item = Process> + use<> {
        let (ours, mut members) = (processes::own_group(), self.members());
        match recipients {
            // The command has the signal already, so a newer group is part of its clean-up.
            Recipients::OtherGroups { since } if self.end.is_none() && self.shares_group() => {
                let time = processes::uptime().saturating_sub(since.elapsed());
                processes::retain_groups_from_before(&mut members, time);
            }
            _ => {}
        }
        members.into_iter().filter(move |member| recipients.include(member.group == ours))
    }

    /// Returns the command and its descendants from `/proc`, parents first.
    fn members(&self) -> Vec<Process> {
        let is_exempt = exemption(Some(raw(self.pid)));
        let is_excluded = |it: &Process| self.unrelated.contains(&it.pid) || is_exempt(it);
        processes::descendants(&processes::all(), getpid(), is_excluded)
    }

    /// Sends the watchdog the current description of the job.
    fn update_watchdog(&mut self) {
        let Some(watchdog) = &mut self.watchdog else {
            return;
        };
        if let Some(tracker) = &self.tracker {
            return watchdog.aim(&Job::Tracked(tracker.job()));
        }
        let running = self.end.is_none().then_some(self.pid);
        let mut children = processes::listed_children().unwrap_or_else(|| Vec::from_iter(running));
        children.retain(|child| !self.unrelated.contains(child));
        watchdog.aim(&Job::Marked(MarkedJob {
            mark: self.mark,
            command: Some(raw(self.pid)),
            children: children.into_iter().map(raw).collect(),
        }));
    }
}

/// Returns the test for descendants of `command` that receive no signals: daemons, and the watchdog
/// of a nested run.
///
/// A process that has left quorlock's Unix session (`setsid`) is a daemon, unless the command
/// itself started its session or the session has a terminal. `sudo` and `script` create sessions
/// with a terminal to run part of the job.
pub(super) fn exemption(command: Option<i32>) -> impl Fn(&Process) -> bool {
    // A session's ID is the PID of the process that started it, even after that has exited.
    let sessions = [processes::find(getpid()).map(|process| process.session), command];
    move |process| {
        let is_attached = process.has_terminal || sessions.contains(&Some(process.session));
        let leads_group = process.group == raw(process.pid);
        !is_attached || leads_group && Mark::of(process.pid) == Some(Mark::WATCHDOG)
    }
}

fn own_children() -> Vec<Pid> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    // Usually there are no children, and this check is faster than scanning `/proc`.
    if matches!(waitid(WaitId::All, options), Err(Errno::CHILD)) {
        return Vec::new();
    }
    let ours = processes::all().into_iter().filter(|process| process.parent == raw(getpid()));
    ours.map(|process| process.pid).collect()
}

/// Reaps every exited child and passes it to `each`. That includes adopted orphans, because
/// quorlock is a subreaper while a command runs and may be PID 1 in a container.
pub(crate) fn reap(mut each: impl FnMut(Pid, WaitStatus)) {
    let next = || rustix::io::retry_on_intr(|| wait(WaitOptions::NOHANG));
    while let Ok(Some((pid, status))) = next() {
        each(pid, status);
    }
}

fn exit_of(status: WaitStatus) -> Exit {
    let code = status.exit_status().and_then(|code| u8::try_from(code).ok()).map(Exit::Code);
    code.or_else(|| status.terminating_signal().map(Exit::Signal))
        .unwrap_or(Exit::Code(exit::SYSTEM))
}

/// The interval for checking whether orphans have exited, which adds little to the lock's handoff.
const ORPHAN_POLL: Duration = Duration::from_millis(50);
