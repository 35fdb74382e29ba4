//! The interface of the two back ends that find and signal a job's processes.

use std::{fmt::Debug, io, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, Signal},
};

use super::{
    description::Description, exec::Invocation, relay::Recipients, sessions::Sessions,
    watchdog::Watchdog,
};
use crate::system::processes::Process;

/// A back end that follows the processes of one job.
pub(super) trait Tracker: Debug + 'static {
    /// Returns `true` if the command must start in quorlock's process group.
    fn needs_our_group() -> bool
    where
        Self: Sized;

    /// Spawns the command so that `watchdog` can find it, and returns its PID with its tracker.
    fn spawn(
        invocation: &Invocation,
        sessions: Sessions,
        watchdog: Option<&mut Watchdog>,
    ) -> io::Result<(Pid, Self)>
    where
        Self: Sized;

    /// Records the state of quorlock's children, and scans for descendants if that is due.
    /// `is_running` is `false` once the command has been reaped. The `unrelated` children do not
    /// belong to the job.
    fn update(&mut self, is_running: bool, unrelated: &[Pid]);

    /// Returns the longest time until the next [`update`](Self::update).
    fn poll_interval(&self) -> Duration;

    /// Describes the job for the watchdog.
    fn describe(&self) -> Description;

    /// Records the descendants that could not be found after the command has received `signal`.
    fn prepare_for(&mut self, signal: Signal);

    /// Records that only the command is about to receive `signal`, which can end a process. Must
    /// follow [`prepare_for`](Self::prepare_for).
    fn note_command_signal(&mut self, signal: Signal);

    /// Sends `signal` to the job's processes among `recipients`. Returns `false` if quorlock lacks
    /// permission to signal the command.
    fn signal(&mut self, signal: Signal, recipients: Recipients) -> bool;

    /// Sends the stop signal `signal` to those of `recipients` that quorlock must suspend.
    fn stop(&mut self, signal: Signal, recipients: Recipients);

    /// Returns the results of test signals for the job's processes.
    fn probe(&mut self) -> Vec<Result<(), Errno>>;

    /// Returns the daemons and the job's processes that still exist.
    fn remaining(&mut self) -> Vec<Process>;

    /// Returns `true` if signals for quorlock's process group reach the command.
    fn shares_group(&self) -> bool;

    /// Returns `false` if the command is known not to have stopped.
    fn is_stopped(&mut self) -> bool;
}
