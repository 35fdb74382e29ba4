//! The replies that a connection owes, first in first out: the rule that everything rests on.
//!
//! A command whose attempt is over stays in the queue, and its reply is consumed when it comes; a reply that does not
//! fit its place ends the connection. A mis-credited `+OK` would be a second holder.

use std::{collections::VecDeque, time::Duration};

use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        util::ids::{LeaseId, RequestId},
        wire::{
            acl::{self, Permission},
            ballot::{Ballot, ballot, granted},
            command::{By, Verb},
            contention_marker,
            handshake::logged_in,
            kind::Kind as Lock,
            notification::{self, Remaining},
            resp::decode::{Decoder, Kind, Reply},
            server_error::words,
        },
    },
    types::time::Time,
};

/// What a reply is credited to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Command {
    pub lease: LeaseId,
    pub kind: Lock,
    pub verb: Verb,
    /// Tells a lease's extensions from one another.
    pub round: u32,
}

/// What a reply can be to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Asked {
    Command(Command),
    /// `AUTH`, on a connection that is in use.
    Login,
    /// A permission probe.
    Permission(Permission),
    /// How long the key of a refused request has to live.
    Remaining(Question),
    /// To keep a script, which it has for the next command.
    Load,
    /// To remember what is read, so that such a question is a subscription too.
    Tracking,
    /// Whether others have left word that they wait for a lock, which this stands for.
    Word(u64),
    /// Whether those who keep this request out are readers.
    Who(RequestId),
    /// To keep such word, of this request.
    KeepWord(RequestId),
}

/// On whose behalf, and after which of its attempts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Question {
    pub request: RequestId,
    pub attempt: u32,
}

#[derive(Clone, Copy, Debug)]
pub struct Expected {
    pub asked: Asked,
    /// How it was said. After an `EVAL` there is no other way.
    pub by: By,
    /// Where in the connection's stream the command starts and ends.
    pub(super) start: u64,
    pub(super) end: u64,
    /// A node that has not answered by then is taken for dead.
    pub(super) overdue: Time,
}

impl Expected {
    /// Whether any of it can have reached the node, of whose stream `written` bytes were written.
    pub fn was_sent(&self, written: u64) -> bool {
        self.start < written
    }

    /// What a reply means to what was asked.
    fn answered(&self, reply: Reply<'_>) -> Result<Output, ProtocolError> {
        Ok(match self.asked {
            Asked::Command(command) => {
                let ballot = ballot(command.kind, command.verb, self.by, reply)?;
                Output::Answer { command, by: self.by, ballot }
            }
            Asked::Login => Output::Login(logged_in(reply)?),
            Asked::Permission(permission) => {
                Output::Permission { permission, is_denied: acl::denies(permission, reply)? }
            }
            Asked::Remaining(question) => {
                Output::Remaining { question, remaining: notification::remaining(reply)? }
            }
            // Where it is not kept it is sent again with the command.
            Asked::Load => match reply.kind() {
                Kind::Bulk(_) | Kind::Error(_) => Output::Word(None),
                _ => return Err(ProtocolError::UnexpectedReply),
            },
            Asked::Tracking => Output::Tracking { is_refused: !notification::tells(reply)? },
            Asked::Word(mark) => Output::Word(contention_marker::taken(reply)?.then_some(mark)),
            Asked::Who(request) => {
                Output::Readers(notification::is_shared(reply)?.then_some(request))
            }
            Asked::KeepWord(request) => {
                Output::WordKept(contention_marker::left(reply)?.then_some(request))
            }
        })
    }
}

/// What came of input.
#[derive(Debug)]
pub enum Output {
    Answer {
        command: Command,
        by: By,
        ballot: Ballot,
    },
    /// A key that was asked about has changed; `None` is all of them.
    Invalidated(Option<Box<[u8]>>),
    /// The server has taken other credentials, or says why not.
    Login(Result<(), NodeError>),
    /// The result of a permission probe; `is_denied` is `None` if it was inconclusive.
    Permission {
        permission: Permission,
        is_denied: Option<bool>,
    },
    /// Whom readers keep out, if it is they.
    Readers(Option<RequestId>),
    Ready,
    /// A key has so long to live, if it is there and the node says so.
    Remaining {
        question: Question,
        remaining: Remaining,
    },
    /// The server remembers what is read, or it does not.
    Tracking {
        is_refused: bool,
    },
    /// What stands for a lock that others wait for in vain, if they have said so.
    Word(Option<u64>),
    /// Whose word a node keeps, if nobody else's is there.
    WordKept(Option<RequestId>),
}

#[derive(Debug)]
pub(super) struct ExpectedReplies {
    /// Invariant: one entry for each command written or in the outbox and not yet answered, in that order.
    queue: VecDeque<Expected>,
    /// Whether the first answer is waited for longer, as nobody looked when it was overdue.
    excused: bool,
    /// Since when an answer has been owed, and none given.
    pub(super) silent_since: Time,
    /// Where the command ends that is being timed, and when it was sent. One at a time, as TCP has it, is enough.
    timed: Option<(u64, Time)>,
    pub(super) round_trip: Option<Duration>,
}

impl ExpectedReplies {
    pub(super) fn new(now: Time) -> Self {
        Self {
            queue: VecDeque::new(),
            excused: false,
            silent_since: now,
            timed: None,
            round_trip: None,
        }
    }

    pub(super) fn push(&mut self, expected: Expected) {
        self.queue.push_back(expected);
    }

    pub(super) fn first(&self) -> Option<&Expected> {
        self.queue.front()
    }

    /// Returns `true` if an acquire, adoption or repair is unanswered.
    pub(super) fn has_claim(&self) -> bool {
        self.queue.iter().any(|it| match it.asked {
            Asked::Command(sent) => sent.verb.is_claim() || sent.verb == Verb::Repair,
            _ => false,
        })
    }

    /// From now on there may be something to wait for.
    pub(super) fn begin(&mut self, now: Time) {
        if self.queue.is_empty() {
            self.silent_since = now;
        }
    }

    /// Times the command that was just pushed, unless another one is.
    pub(super) fn time(&mut self, now: Time) {
        if self.timed.is_none() {
            self.timed = self.queue.back().map(|sent| (sent.end, now));
        }
    }

    pub(super) fn is_silent(&self, now: Time, node_timeout: Duration) -> bool {
        !self.queue.is_empty() && now.since(self.silent_since) >= node_timeout
    }

    /// Waits longer for an answer that is overdue, once, if nobody looked in time.
    pub(super) fn excuse(&mut self, now: Time, connect_timeout: Duration) {
        let Some(first) = self.queue.front_mut().filter(|_| !self.excused) else {
            return;
        };
        if let Some(until) = first.overdue.excused(now, connect_timeout) {
            first.overdue = until;
            self.excused = true;
        }
    }

    /// Credits a reply to the first command of those that are `written`, and takes that from the queue.
    pub(super) fn credit(
        &mut self,
        now: Time,
        reply: Reply<'_>,
        written: u64,
        connect_timeout: Duration,
    ) -> Result<Output, NodeError> {
        // To what is not even written there is no reply.
        let expected = self.queue.front().filter(|first| first.end <= written);
        // Answered only if the reply fits: else it is one of those that were not.
        let expected = expected.ok_or_else(|| unasked(reply))?;
        let output = expected.answered(reply)?;
        self.answered(now, connect_timeout);
        Ok(output)
    }

    /// Credits the next of the `replies` if it is what the first command comes to where it is granted, byte by byte.
    pub(super) fn credit_granted(
        &mut self,
        now: Time,
        replies: &mut Decoder,
        written: u64,
        connect_timeout: Duration,
    ) -> Option<Command> {
        let first = self.queue.front().filter(|first| first.end <= written)?;
        let Asked::Command(command) = first.asked else {
            return None;
        };
        granted(command.kind, command.verb).filter(|reply| replies.take(reply))?;
        self.answered(now, connect_timeout);
        Some(command)
    }

    /// The first command has its reply.
    fn answered(&mut self, now: Time, connect_timeout: Duration) {
        let end = self.queue.pop_front().map(|first| first.end);
        if let Some((_, sent)) = self.timed.take_if(|(timed, _)| Some(*timed) == end) {
            self.round_trip = Some(now.since(sent));
        }
        self.excused = false;
        self.silent_since = now;
        // A node that answers is not silent: it was not yet the turn of what is behind this.
        if let Some(next) = self.queue.front_mut() {
            next.overdue = next.overdue.max(now.after(connect_timeout));
        }
    }

    /// The connection is over: gives what it still owed.
    pub(super) fn take(&mut self) -> VecDeque<Expected> {
        self.timed = None;
        self.excused = false;
        std::mem::take(&mut self.queue)
    }
}

/// The error for a reply that nothing was asked for. An error reply is a server's last word before it hangs
/// up, and is kept.
fn unasked(reply: Reply<'_>) -> NodeError {
    match reply.kind() {
        Kind::Error(text) => NodeError::Server(words(text)),
        _ => ProtocolError::Unasked.into(),
    }
}
