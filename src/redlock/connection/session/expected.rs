//! The replies that a connection owes, first in first out: the rule that everything rests on.
//!
//! A command whose attempt is over stays in the queue, and its reply is consumed when it comes; a reply that does not
//! fit its place ends the connection. A mis-credited `+OK` would be a second holder.

use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        connection::Pending,
        util::ids::{LeaseId, RequestId},
        wire::{
            acl::{self, Permission},
            ballot::{Ballot, ballot},
            command::{By, Verb},
            contention_marker,
            handshake::logged_in,
            kind::Kind as Lock,
            notification::{self, Remaining},
            resp::decode::{Kind, Reply},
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

impl Pending for Expected {
    fn end(&self) -> u64 {
        self.end
    }
}

impl Expected {
    /// Whether any of it can have reached the node, of whose stream `written` bytes were written.
    pub fn was_sent(&self, written: u64) -> bool {
        self.start < written
    }

    /// What a reply means to what was asked.
    pub(super) fn answered(&self, reply: Reply<'_>) -> Result<Output, ProtocolError> {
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

/// The error for a reply that nothing was asked for. An error reply is a server's last word before it hangs
/// up, and is kept.
pub(super) fn unasked(reply: Reply<'_>) -> NodeError {
    match reply.kind() {
        Kind::Error(text) => NodeError::Server(words(text)),
        _ => ProtocolError::Unasked.into(),
    }
}
