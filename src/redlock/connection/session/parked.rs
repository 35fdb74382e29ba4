//! Commands that wait until a node can accept them. Most are pending releases.

use std::{collections::VecDeque, time::Duration};

use super::expected::Command;
use crate::{error::NodeError, redlock::kind::Verb, types::Time};

/// The outcome of an attempt to send a lock command to one node.
#[derive(Debug)]
pub enum Delivery {
    /// The command is queued for writing.
    Sent,
    /// The command is a release that is kept for later, because the node is unavailable for the
    /// given reason.
    Deferred(NodeError),
    /// The command is not sent yet. It waits in a queue until the connection is ready or the
    /// attempt to connect fails.
    Parked,
    /// The command was not sent and will not be.
    Refused(NodeError),
}

/// A bounded queue of commands that cannot be sent to a node yet.
#[derive(Debug, Default)]
pub(super) struct Parked {
    commands: VecDeque<Command>,
    /// When to resend the commands that the node has rejected temporarily.
    pub(super) retry_at: Option<Time>,
}

impl Parked {
    /// Returns `true` if the queue has reached its limit for ordinary commands. Releases have a
    /// higher limit and may still fit.
    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Appends a command, or refuses it if the queue is full.
    pub(super) fn push(&mut self, command: Command) -> Delivery {
        let is_over_limit = match command.verb {
            // Releases have a higher limit, so that other commands cannot crowd them out.
            Verb::Release => self.commands.len() >= 2 * COMMANDS_MAX,
            _ => self.is_full(),
        };
        if is_over_limit {
            return Delivery::Refused(NodeError::Backlog);
        }
        self.commands.push_back(command);
        Delivery::Parked
    }

    /// Schedules a resend of the waiting commands after [`RETRY_DELAY`].
    pub(super) fn schedule_retry(&mut self, now: Time) {
        self.retry_at = Some(now.after(RETRY_DELAY));
    }

    /// Removes all commands and cancels the scheduled resend.
    pub(super) fn take(&mut self) -> VecDeque<Command> {
        self.retry_at = None;
        std::mem::take(&mut self.commands)
    }

    /// Removes the oldest command and cancels the scheduled resend.
    pub(super) fn take_first(&mut self) -> Option<Command> {
        self.retry_at = None;
        self.commands.pop_front()
    }
}

/// The limit on commands that wait for one node. Further commands are refused, except for releases,
/// whose limit is twice as high. If a release is refused, its keys are left to expire.
const COMMANDS_MAX: usize = 4096;

/// The delay before resending a release or a `leave` that the node rejected temporarily. It is
/// short compared with a typical lock's TTL, and a retry usually costs one command.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);
