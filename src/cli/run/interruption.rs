//! The signals that change how a job has ended.
//!
//! The command's exit status knows nothing of a signal that arrives while only its descendants
//! still work. A job that such a signal ends has failed by it.

use rustix::process::Signal;

use crate::cli::{exit::Exit, system::signals};

#[derive(Debug, Default)]
pub(super) struct Interruptions {
    /// Whether a signal has asked quorlock itself to exit. `HUP` may only ask the job to reload.
    pub(super) is_exit_requested: bool,
    /// The first signal after the command's exit that the descendants got as `TERM`. A process
    /// that handles it normally stops early too.
    terminating: Option<Signal>,
    /// The latest other signal after the command's exit.
    latest: Option<Signal>,
}

impl Interruptions {
    /// Records the signal `received`. If the command has exited, its descendants get `passed_on`.
    pub(super) fn record(&mut self, received: Signal, passed_on: Option<Signal>) {
        self.is_exit_requested |= matches!(received, Signal::INT | Signal::QUIT | Signal::TERM);
        match passed_on {
            _ if !signals::can_terminate(received) => {}
            Some(Signal::TERM) => _ = self.terminating.get_or_insert(received),
            Some(_) => self.latest = Some(received),
            None => {}
        }
    }

    /// Returns the job's exit status, given that of its `command`, and whether a descendant that
    /// outlived it `has_failed`.
    pub(super) fn apply(&self, command: Exit, has_failed: bool) -> Exit {
        match self.terminating.or_else(|| self.latest.filter(|_| has_failed)) {
            Some(signal) if command == Exit::Code(0) => Exit::Signal(signal.as_raw()),
            _ => command,
        }
    }
}
