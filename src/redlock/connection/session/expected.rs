//! The entries of a session's reply queue, and the interpretation of each reply.
//!
//! Replies are matched to commands strictly in order. A command stays in the queue after its
//! attempt has ended, and its reply is consumed on arrival. A reply that is invalid for its command
//! closes the connection, because a `+OK` matched to the wrong command could give a lock two
//! holders.

use crate::{
    error::{NodeError, ProtocolError},
    redlock::{
        connection::Pending,
        kind::{LockKind, Verb},
        util::{LeaseId, RequestId},
        wire::{
            acl::{self, Permission},
            ballot::{Ballot, ballot},
            command::Invocation,
            contention_marker,
            handshake::parse_auth_reply,
            notification::{self, RemainingTtl},
            resp::decode::{Reply, ReplyKind},
            server_error::sanitize,
        },
    },
    types::Time,
};

/// The identity of a lock command, used to apply its reply to the lock or acquire attempt that sent
/// it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Command {
    pub lease: LeaseId,
    pub kind: LockKind,
    pub verb: Verb,
    /// A sequence number that distinguishes the successive votes on one lock, such as its
    /// extensions, so that a late reply is not counted in a newer vote.
    pub round: u32,
}

/// The reason for which a command was sent, which determines how its reply is read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// A command that acts on a lock.
    Command(Command),
    /// `AUTH` with new credentials on a connection that is already ready.
    Login,
    /// A command that tests whether the ACL user has this permission.
    Permission(Permission),
    /// `PTTL` for the key of a lock that a caller is waiting for.
    Ttl(TtlQuery),
    /// `SCRIPT LOAD` for the script that the next lock command calls.
    ScriptLoad,
    /// `CLIENT TRACKING` or `CLIENT CACHING`, which make the server notify the client when a key
    /// that it queried with `PTTL` changes.
    Tracking,
    /// Deletion of a lock's contention marker, the key that shows that another client is waiting.
    /// The number is a hash of the lock's key.
    TakeContentionMarker(u64),
    /// A read that checks whether the lock that this request waits for is held as a shared (read)
    /// lock.
    ReaderProbe(RequestId),
    /// Creation of a lock's contention marker, the key that shows the holder that this request is
    /// waiting.
    SetContentionMarker(RequestId),
}

/// The origin of a `PTTL` query: the waiting lock request, and the number of acquire attempts that
/// it had made when the query was sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TtlQuery {
    pub request: RequestId,
    pub attempt: u32,
}

/// An entry in a session's queue of unanswered commands.
#[derive(Clone, Copy, Debug)]
pub struct Expected {
    /// The reason for which the command was sent.
    pub purpose: Purpose,
    /// The form in which a script was invoked: as an equivalent native command, `EVALSHA` or
    /// `EVAL`. The other forms can fall back to `EVAL`, which has no fallback itself. A command
    /// that has no script uses `Digest` as a placeholder.
    pub by: Invocation,
    /// The offset in the outgoing stream at which the command starts.
    pub(super) start: u64,
    /// The offset in the outgoing stream at which the command ends.
    pub(super) end: u64,
    /// The time at which the connection is considered dead if the reply has not arrived. It applies
    /// once the command is the oldest unanswered one, and may be postponed then.
    pub(super) deadline: Time,
}

impl Pending for Expected {
    fn end(&self) -> u64 {
        self.end
    }
}

impl Expected {
    /// Returns `true` if any part of the command may have reached the node, given that `written`
    /// bytes were written to the connection.
    pub fn was_sent(&self, written: u64) -> bool {
        self.start < written
    }

    /// Interprets the reply to this command. Fails if the command cannot have such a reply.
    pub(super) fn interpret(&self, reply: Reply<'_>) -> Result<Output, ProtocolError> {
        Ok(match self.purpose {
            Purpose::Command(command) => {
                let ballot = ballot(command.kind, command.verb, self.by, reply)?;
                Output::Reply { command, by: self.by, ballot }
            }
            Purpose::Login => Output::Login(parse_auth_reply(reply)?),
            Purpose::Permission(permission) => {
                Output::Permission { permission, is_denied: acl::denies(permission, reply)? }
            }
            Purpose::Ttl(query) => {
                Output::Ttl { query, remaining: notification::parse_pttl(reply)? }
            }
            // A failed load is harmless, because the command falls back to `EVAL`. Either way the
            // output is one that requires no action.
            Purpose::ScriptLoad => match reply.kind() {
                ReplyKind::Bulk(_) | ReplyKind::Error(_) => Output::ContentionMarkerTaken(None),
                _ => return Err(ProtocolError::UnexpectedReply),
            },
            Purpose::Tracking => {
                Output::Tracking { is_refused: !notification::parse_tracking(reply)? }
            }
            Purpose::TakeContentionMarker(lock) => {
                Output::ContentionMarkerTaken(contention_marker::parse_take(reply)?.then_some(lock))
            }
            Purpose::ReaderProbe(request) => Output::BlockedByReaders(
                notification::parse_reader_probe(reply)?.then_some(request),
            ),
            Purpose::SetContentionMarker(request) => {
                Output::ContentionMarkerSet(contention_marker::parse_set(reply)?.then_some(request))
            }
        })
    }
}

/// An event that results from a node's replies or push messages.
#[derive(Debug)]
pub enum Output {
    /// The reply to a lock command.
    Reply { command: Command, by: Invocation, ballot: Ballot },
    /// A notification that a tracked key has changed. `None` means that any key may have changed.
    Invalidated(Option<Box<[u8]>>),
    /// The result of logging in with new credentials.
    Login(Result<(), NodeError>),
    /// The result of testing one ACL permission. `is_denied` is `None` if the test was
    /// inconclusive.
    Permission { permission: Permission, is_denied: Option<bool> },
    /// The result of checking whether a lock is held as a shared (read) lock. Contains the waiting
    /// request if it is, and otherwise `None`.
    BlockedByReaders(Option<RequestId>),
    /// The handshake has completed.
    Ready,
    /// The reply to a `PTTL` query for a lock that a caller is waiting for.
    Ttl {
        /// The waiting lock request that sent the query, and its attempt count at that time.
        query: TtlQuery,
        remaining: RemainingTtl,
    },
    /// The reply to a command that configures key tracking.
    Tracking { is_refused: bool },
    /// The result of deleting a lock's contention marker, the key that shows that another client is
    /// waiting. Contains the hash of the lock's key if the marker existed. `None` requires no
    /// action, and also stands for the reply to `SCRIPT LOAD`.
    ContentionMarkerTaken(Option<u64>),
    /// The result of setting a lock's contention marker, the key that shows the holder that a
    /// client is waiting. Contains the request that set it, or `None` if it existed already or
    /// could not be set.
    ContentionMarkerSet(Option<RequestId>),
}

/// Returns the error for a reply that no command is waiting for. The text of an error reply is
/// kept, because a server sends one to explain why it closes the connection.
pub(super) fn unsolicited_error(reply: Reply<'_>) -> NodeError {
    match reply.kind() {
        ReplyKind::Error(text) => NodeError::Server(sanitize(text)),
        _ => ProtocolError::Unasked.into(),
    }
}
