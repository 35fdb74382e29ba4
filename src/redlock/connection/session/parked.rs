//! Commands that wait for a node to take them: releases that are owed, mostly.

use std::{collections::VecDeque, time::Duration};

use super::expected::Command;
use crate::{error::NodeError, redlock::wire::command::Verb, types::time::Time};

/// What becomes of a command.
#[derive(Debug)]
pub enum Delivery {
    /// In the outbox.
    Sent,
    /// Kept until there is a connection, which is not being made yet: for now the node has failed.
    Owed(NodeError),
    /// Kept until the connection is ready.
    Parked,
    /// Not sent, and not going to be.
    Refused(NodeError),
}

#[derive(Debug, Default)]
pub(super) struct Parked {
    commands: VecDeque<Command>,
    /// When to ask again a node that has put them off.
    pub(super) ask_again_at: Option<Time>,
}

impl Parked {
    /// Whether there is no more room but for what is owed.
    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= COMMANDS_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Keeps a command, if there is room for it.
    pub(super) fn push(&mut self, command: Command) -> Delivery {
        let crowded = match command.verb {
            // What waits for an answer must not push out what is owed.
            Verb::Release => self.commands.len() >= 2 * COMMANDS_MAX,
            _ => self.is_full(),
        };
        if crowded {
            return Delivery::Refused(NodeError::Backlog);
        }
        self.commands.push_back(command);
        Delivery::Parked
    }

    pub(super) fn put_off(&mut self, now: Time) {
        self.ask_again_at = Some(now.after(PUT_OFF_PAUSE));
    }

    pub(super) fn take(&mut self) -> VecDeque<Command> {
        self.ask_again_at = None;
        std::mem::take(&mut self.commands)
    }

    pub(super) fn take_first(&mut self) -> Option<Command> {
        self.ask_again_at = None;
        self.commands.pop_front()
    }
}

/// Beyond this the ttl frees the keys.
const COMMANDS_MAX: usize = 4096;

/// Short beside what a lock's ttl is, and one command each time.
const PUT_OFF_PAUSE: Duration = Duration::from_millis(250);
