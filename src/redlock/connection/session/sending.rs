//! Commands on their way to a node: sent, kept for later, or refused.

use std::{collections::VecDeque, ops::Range};

use bytes::BytesMut;

use super::{
    Session, State,
    expected::{Asked, Command, Expected, Question},
    parked::Delivery,
    tracking::Words,
};
use crate::{
    config::Credentials,
    error::NodeError,
    redlock::{
        util::ids::RequestId,
        wire::{
            cluster::CLAIM,
            command::{By, Verb},
            contention_marker, notification,
            resp::encode,
            script::Script,
        },
    },
    types::time::Time,
};

impl Session {
    /// Sends a command, or keeps it for later, or says why not. A release is always kept: it is owed.
    pub fn deliver(
        &mut self,
        now: Time,
        bytes: &[u8],
        command: Command,
        by: By,
        overdue: Time,
    ) -> Delivery {
        if !self.is_awaiting() {
            self.silent_since = now;
        }
        if let Err(error) = self.check_permissions(now, command.kind, command.verb) {
            return Delivery::Refused(error);
        }
        let error = match (self.connection.state(), &self.stale) {
            // About to be connected to, if only somebody turns the loop.
            (State::Disconnected { retry_at }, _) if retry_at <= now => return self.park(command),
            (State::Disconnected { .. }, _) => self.last_error.clone(),
            (State::Connecting { .. } | State::Handshaking { .. }, _) => return self.park(command),
            // It ends once all is answered, so there is to be no more.
            (State::Ready, Some(error)) => error.clone(),
            (State::Ready, None) => match self.send(bytes, command, by, overdue) {
                Ok(()) => {
                    if self.timed.is_none() {
                        self.timed = Some((self.connection.position(), now));
                    }
                    return Delivery::Sent;
                }
                Err(error) => error,
            },
        };
        match command.verb {
            Verb::Release => match self.park(command) {
                Delivery::Parked => Delivery::Owed(error),
                refused => refused,
            },
            _ => Delivery::Refused(error),
        }
    }

    /// Queues a command behind all others. Fails, sending nothing, where too much is waiting already.
    pub fn send(
        &mut self,
        bytes: &[u8],
        command: Command,
        by: By,
        overdue: Time,
    ) -> Result<(), NodeError> {
        debug_assert!(self.is_ready());
        // There are no more releases than there were acquires, and they must not be lost.
        let limited = command.verb != Verb::Release;
        if limited && self.outgoing().len() + bytes.len() > UNWRITTEN_BYTES_MAX {
            return Err(NodeError::Backlog);
        }
        if by == By::Digest {
            self.give(Script::of(command.kind, command.verb), overdue);
        }
        if !by.is_special() && Script::of(command.kind, command.verb).is_some() {
            let commands = self.tracking.before_script();
            self.track(commands, overdue);
        }
        let is_claim = self.is_cluster && matches!(command.verb, Verb::Adopt | Verb::Confirm);
        self.expect(Asked::Command(command), by, overdue, |out| {
            if is_claim {
                out.extend_from_slice(&[CLAIM]);
            }
            out.extend_from_slice(bytes);
        });
        Ok(())
    }

    /// Asks how long a key has to live and, where the server does that, to be told when it changes. Says
    /// whether it was asked.
    pub fn ask_remaining(&mut self, key: &[u8], question: Question, overdue: Time) -> bool {
        if !self.takes_questions() {
            return false;
        }
        if self.connection.handshake().tells() {
            let commands = self.tracking.before_question();
            self.track(commands, overdue);
        }
        self.expect(Asked::Remaining(question), By::Digest, overdue, |out| {
            notification::ask_remaining(out, key);
        });
        true
    }

    /// Asks whether it is readers who keep a request out.
    pub fn ask_who(&mut self, key: &[u8], request: RequestId, overdue: Time) {
        if self.takes_questions() {
            self.expect(Asked::Who(request), By::Digest, overdue, |out| {
                notification::ask_who(out, key)
            });
        }
    }

    /// Leaves word that somebody waits for a lock in vain.
    pub fn leave_word(&mut self, key: &[u8], request: RequestId, overdue: Time) {
        if self.takes_questions() {
            self.expect(Asked::KeepWord(request), By::Digest, overdue, |out| {
                contention_marker::leave(out, key)
            });
        }
    }

    /// Asks whether there is any, of the lock that `mark` stands for.
    pub fn take_word(&mut self, key: &[u8], mark: u64, overdue: Time) {
        if self.takes_questions() {
            self.expect(Asked::Word(mark), By::Digest, overdue, |out| {
                contention_marker::take(out, key)
            });
        }
    }

    /// From now on we are known by these. A connection in use goes on, and says so behind what it was sent.
    pub fn set_credentials(&mut self, now: Time, credentials: Credentials) {
        self.connection.handshake_mut().set_credentials(credentials);
        match self.connection.state() {
            State::Connecting { .. } => {}
            // One that refused the ones before, or what they may do, is tried at once.
            State::Disconnected { .. } if self.last_error.is_permanent() => {
                self.connection.retry_now(now);
                self.last_error = NodeError::Connecting;
            }
            State::Disconnected { .. } => {}
            State::Handshaking { .. } => self.is_to_log_in = true,
            State::Ready => self.log_in(now),
        }
    }

    pub(super) fn log_in(&mut self, now: Time) {
        let mut command = BytesMut::new();
        if self.connection.handshake().log_in_again(&mut command) {
            let overdue = now.after(self.connect_timeout);
            self.expect(Asked::Login, By::Digest, overdue, |out| out.extend_from_slice(&command));
            self.probe_permissions(now);
        }
    }

    fn track(&mut self, commands: &[Words], overdue: Time) {
        for words in commands {
            self.expect(Asked::Tracking, By::Digest, overdue, |out| encode::command(out, words));
        }
    }

    /// Whether the node can be asked what nobody relies on.
    pub(super) fn takes_questions(&self) -> bool {
        let is_behind = self.outgoing().len() > UNWRITTEN_BYTES_MAX;
        self.is_ready() && self.stale.is_none() && !is_behind
    }

    /// Sends a script in front of the first command that runs it, if it was not part of the greeting: else many that are asked for
    /// at a time would each have to bring it.
    fn give(&mut self, script: Option<Script>, overdue: Time) {
        let Some(script) = script.filter(|script| !Script::LOADED.contains(script)) else {
            return;
        };
        if !self.given.contains(&script) {
            self.given.push(script);
            let words: &[&[u8]] = &[b"SCRIPT", b"LOAD", script.source().as_bytes()];
            self.expect(Asked::Load, By::Digest, overdue, |out| encode::command(out, words));
        }
    }

    /// Appends what is asked, and an entry for its reply.
    pub(super) fn expect(
        &mut self,
        asked: Asked,
        by: By,
        overdue: Time,
        write: impl FnOnce(&mut BytesMut),
    ) {
        self.connection.send(write, |Range { start, end }| Expected {
            asked,
            by,
            start,
            end,
            overdue,
        });
    }

    /// Keeps a command until the connection is ready.
    pub fn park(&mut self, command: Command) -> Delivery {
        self.parked.push(command)
    }

    /// The node will do what was just parked another time, and says by nothing when that is.
    pub fn put_off(&mut self, now: Time) {
        self.parked.put_off(now);
    }

    /// Whether there is something parked that this connection can take, now that it has answered. That one server of a
    /// cluster does is no sign that another one will.
    pub fn takes_parked(&self) -> bool {
        !self.parked.is_empty() && self.stale.is_none() && !self.is_cluster
    }

    pub fn take_parked(&mut self) -> VecDeque<Command> {
        self.parked.take()
    }

    /// The first of what is parked: enough to see whether the node works again.
    pub fn take_first_parked(&mut self) -> Option<Command> {
        self.parked.take_first()
    }
}

/// A node that takes no more than this is not worth more: some ten thousand commands.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;
