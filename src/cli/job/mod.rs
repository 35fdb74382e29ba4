//! Process control for a job, which is a command and its descendants. It is independent of locks.
//!
//! As with `flock(1)`, the command stays in quorlock's process group: both can use the terminal,
//! both receive its signals, and killing the group kills both. To signal the job without signalling
//! itself, quorlock therefore signals each process individually.
//!
//! A [`Tracker`] finds the processes, with `/proc` or with `ps`, and [`membership`] decides which
//! of them belong to the job. If quorlock dies or stalls, a [`Watchdog`] kills those.

mod chase;
mod deadline;
mod description;
pub(crate) mod exec;
mod mark;
mod membership;
mod newcomers;
mod relay;
pub(crate) mod sweep;
mod switched;
mod tracker;
mod watchdog;
mod with_proc;
mod with_ps;
mod witness;

use std::{
    io,
    task::Waker,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, WaitStatus, getpid, kill_process, test_kill_process,
        waitid,
    },
};

pub(crate) use self::{
    deadline::Deadline,
    exec::{Invocation, Variable},
    relay::Recipients,
};
use self::{
    membership::Selection, relay::Relay, tracker::Tracker, watchdog::Watchdog,
    with_proc::ProcTracker, with_ps::PsTracker, witness::Witness,
};
use crate::cli::{
    exit::{self, Exit, Failure},
    system::{
        children,
        processes::{self, Process, raw},
    },
};

/// A command that has been started, and its descendants.
#[derive(Debug)]
pub(crate) struct Job {
    pid: Pid,
    /// The exit status, once the command has been reaped. After that, `pid` may be reused by
    /// another process.
    end: Option<Exit>,
    /// The number of adopted descendants that have not exited with 0.
    pub(crate) failed_orphans: u64,
    /// Children of this process that do not belong to the command. They are the helpers, and any
    /// that a shell spawned before it executed quorlock (`run … > >(tee log)`).
    unrelated: Vec<Pid>,
    tracker: Box<dyn Tracker>,
    pub(crate) deadline: Deadline,
    /// The signals on their way to the job.
    pub(crate) relay: Relay,
}

impl Job {
    /// Spawns the command. No step after the spawn can fail, so an error never leaves the command
    /// running unwatched. The job is killed at `deadline`, unless that is [moved](Deadline::postpone).
    ///
    /// Must be called from the main thread: on Linux the command can be killed when the thread that
    /// spawned it exits.
    pub(crate) fn start(
        invocation: &Invocation,
        deadline: Option<Instant>,
        waker: &Waker,
    ) -> Result<Self, Failure> {
        let started = if processes::is_proc_usable() {
            Self::start_with::<ProcTracker>(invocation, deadline, waker)
        } else {
            Self::start_with::<PsTracker>(invocation, deadline, waker)
        };
        started.map_err(|error| match error.kind() {
            // The command was spawned directly: quorlock's own executable would have been found.
            io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
                exec::cannot_execute(&invocation.command, &error)
            }
            _ => Failure::system(format_args!("cannot start a process: {error}")),
        })
    }

    fn start_with<T: Tracker>(
        invocation: &Invocation,
        deadline: Option<Instant>,
        waker: &Waker,
    ) -> io::Result<Self> {
        let mut unrelated = own_children();
        let witness = if T::needs_our_group() { Witness::start(waker.clone()).ok() } else { None };
        unrelated.extend(witness.as_ref().map(Witness::pid));
        let mut watchdog = Watchdog::start(deadline).ok();
        unrelated.extend(watchdog.iter().flat_map(Watchdog::pids));
        // If this fails, orphaned descendants cannot be found.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(getpid()));
        let (pid, tracker) = T::spawn(invocation, watchdog.as_mut())?;
        let relay = Relay::new(witness);
        let tracker = Box::new(tracker);
        let deadline = Deadline::new(watchdog);
        let mut job =
            Self { pid, end: None, failed_orphans: 0, unrelated, tracker, deadline, relay };
        job.update();
        Ok(job)
    }

    /// Reaps all exited children and returns the command's exit status, if it has exited.
    pub(crate) fn try_wait(&mut self) -> Option<Exit> {
        children::reap(|pid, status| {
            if pid == self.pid && self.end.is_none() {
                self.end = Some(exit_of(status));
            } else if !self.unrelated.contains(&pid) {
                self.tracker.record_orphan(pid);
                self.failed_orphans += u64::from(exit_of(status) != Exit::Code(0));
            }
            self.unrelated.retain(|&other| other != pid);
            if status.signaled() && self.watchdog_pids().contains(&pid) {
                self.replace_watchdog();
            }
        });
        self.update();
        self.end
    }

    /// Returns the longest time until the next call to [`try_wait`](Self::try_wait), if no signal
    /// arrives.
    pub(crate) fn poll_interval(&self) -> Duration {
        self.tracker.poll_interval()
    }

    /// Sends `signal` to the command and its descendants, except those that have daemonized.
    /// Returns `false` if quorlock lacks permission to signal the command itself.
    pub(crate) fn signal(&mut self, signal: Signal) -> bool {
        self.signal_members(signal, Recipients::All)
    }

    /// Sends `signal` like [`signal`](Self::signal), but only to `recipients`. The caller must send
    /// `CONT` after one of the [exit requests](crate::cli::system::signals::EXIT_REQUESTS).
    pub(crate) fn signal_members(&mut self, signal: Signal, recipients: Recipients) -> bool {
        let is_permitted = self.tracker.signal(signal, recipients);
        self.aim_watchdog();
        is_permitted
    }

    /// Sends `signal` to the command alone, if it is running and among `recipients`. Returns
    /// `false` if quorlock lacks permission.
    pub(crate) fn signal_command(&mut self, signal: Signal, recipients: Recipients) -> bool {
        self.tracker.prepare_for(signal);
        if self.end.is_some() || !recipients.include(self.shares_group()) {
            return true;
        }
        kill_process(self.pid, signal) != Err(Errno::PERM)
    }

    /// Sends a stop signal to the command and its descendants.
    ///
    /// Processes on a separate pseudo-terminal are skipped. Their parent (such as `sudo`) suspends
    /// them itself and misbehaves if they are also stopped from outside.
    pub(crate) fn stop(&mut self, signal: Signal, recipients: Recipients) {
        self.tracker.stop(signal, recipients);
    }

    /// Returns `false` if quorlock lacks permission to signal the running command, for example
    /// because it runs as another user (`sudo`).
    pub(crate) fn can_signal(&self) -> bool {
        self.end.is_some() || test_kill_process(self.pid) != Err(Errno::PERM)
    }

    /// Returns `true` if the command and its descendants have exited. Ignores daemonized processes
    /// and those that quorlock may not signal.
    pub(crate) fn is_gone(&mut self) -> bool {
        !self.tracker.probe().iter().any(Result::is_ok)
    }

    /// Returns `true` if the command or a descendant still runs, even as another user. Ignores
    /// daemonized processes.
    pub(crate) fn has_processes(&mut self) -> bool {
        self.tracker.has_processes()
    }

    /// Returns the job's running processes. Without `/proc`, the list can be incomplete.
    pub(crate) fn processes(&mut self) -> Vec<Process> {
        let members = self.tracker.remaining().members.into_iter();
        members.map(|member| member.process).filter(|process| !process.is_zombie()).collect()
    }

    /// Returns the descendants that still run once the job [is gone](Self::is_gone): daemons, and
    /// processes that quorlock may not signal.
    pub(crate) fn survivors(&mut self) -> Vec<Process> {
        let Selection { members, daemons } = self.tracker.remaining();
        let all = members.into_iter().map(|member| member.process).chain(daemons);
        all.filter(|process| !process.is_zombie()).collect()
    }

    /// Returns `true` if signals for quorlock's group reach the command directly. They do not if
    /// it has created its own process group, as `timeout` does. Also returns `true` if the command
    /// has exited.
    pub(crate) fn shares_group(&self) -> bool {
        self.tracker.shares_group()
    }

    /// Returns `true` if the command has exited, is stopped, or is blocked in `vfork` on a stopped
    /// child. Without `/proc`, the command always counts as stopped.
    pub(crate) fn is_stopped(&mut self) -> bool {
        self.end.is_some() || self.tracker.is_stopped()
    }

    fn update(&mut self) {
        self.tracker.update(self.end.is_none(), &self.unrelated);
        self.aim_watchdog();
    }

    fn watchdog_pids(&self) -> Vec<Pid> {
        self.deadline.watchdog().iter().flat_map(Watchdog::pids).collect()
    }

    fn replace_watchdog(&mut self) {
        let old = self.watchdog_pids();
        self.unrelated.retain(|pid| !old.contains(pid));
        // A new process could get an old one's PID, which a later drop would kill.
        let mut watchdog = self.deadline.watchdog();
        let deadline = watchdog.take().and_then(|old| old.deadline());
        *watchdog = Watchdog::start(deadline).ok();
        self.unrelated.extend(watchdog.iter().flat_map(Watchdog::pids));
    }

    /// Sends the watchdog the current description of the job.
    fn aim_watchdog(&self) {
        let job = self.tracker.describe();
        if let Some(watchdog) = &mut *self.deadline.watchdog() {
            watchdog.aim(job);
        }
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

fn exit_of(status: WaitStatus) -> Exit {
    let code = status.exit_status().and_then(|code| u8::try_from(code).ok()).map(Exit::Code);
    code.or_else(|| status.terminating_signal().map(Exit::Signal))
        .unwrap_or(Exit::Code(exit::SYSTEM))
}
