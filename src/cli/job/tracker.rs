//! The interface of the two back ends that find and signal a job's processes.

use std::{fmt::Debug, io, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, Signal},
};

use super::{
    description::Description, exec::Invocation, membership::Selection, relay::Recipients,
    watchdog::Watchdog,
};

/// A back end that follows the processes of one job.
pub(super) trait Tracker: Debug + 'static {
    /// Returns `true` if the command must start in quorlock's process group.
    fn needs_our_group() -> bool
    where
        Self: Sized;

    /// Spawns the command so that `watchdog` can find it, and returns its PID with its tracker.
    fn spawn(invocation: &Invocation, watchdog: Option<&mut Watchdog>) -> io::Result<(Pid, Self)>
    where
        Self: Sized;

    /// Records the state of quorlock's children, and scans for descendants if that is due.
    /// `is_running` is `false` once the command has been reaped. The `unrelated` children do not
    /// belong to the job.
    fn update(&mut self, is_running: bool, unrelated: &[Pid]);

    /// Records that quorlock has reaped the adopted orphan `pid`.
    fn record_orphan(&mut self, _pid: Pid) {}

    /// Returns the longest time until the next [`update`](Self::update).
    fn poll_interval(&self) -> Duration;

    /// Describes the job for the watchdog.
    fn describe(&self) -> Description;

    /// Records the descendants that could not be found after the command has received `signal`.
    fn prepare_for(&mut self, signal: Signal);

    /// Sends `signal` to the job's processes among `recipients`. Returns `false` if quorlock lacks
    /// permission to signal the command.
    fn signal(&mut self, signal: Signal, recipients: Recipients) -> bool;

    /// Sends the stop signal `signal` to those of `recipients` that quorlock must suspend.
    fn stop(&mut self, signal: Signal, recipients: Recipients);

    /// Returns the results of test signals for the job's processes.
    fn probe(&mut self) -> Vec<Result<(), Errno>>;

    /// Returns `true` if a process of the job exists, even one that quorlock may not signal.
    fn has_processes(&mut self) -> bool;

    /// Returns the job's processes and the daemons, as far as they can be listed.
    fn remaining(&mut self) -> Selection;

    /// Returns `true` if signals for quorlock's process group reach the command.
    fn shares_group(&self) -> bool;

    /// Returns `false` if the command is known not to have stopped.
    fn is_stopped(&mut self) -> bool;
}
