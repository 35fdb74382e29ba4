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

/// Identifies a lock command that awaits its reply, so that the reply is applied to the right lock
/// or acquire attempt.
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
    /// A query on behalf of a waiting request, to check whether readers hold the lock that it
    /// wants.
    ReaderProbe(RequestId),
    /// A `SET` of a lock's contention marker, on behalf of a waiting request. The marker is a key
    /// from which the lock's holder learns that a client is waiting.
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
    /// How the command was sent: as `EVALSHA`, as `EVAL`, or as a native command that replaces the
    /// script. `EVALSHA` and native commands can fall back to `EVAL`, which has no fallback. A
    /// command without a script uses `Digest` as a placeholder.
    pub by: Invocation,
    /// The offset in the outgoing stream at which the command starts.
    pub(super) start: u64,
    /// The offset in the outgoing stream at which the command ends.
    pub(super) end: u64,
    /// The deadline for the reply, after which the connection is considered dead. Only the deadline
    /// of the oldest unanswered command is checked. It may be postponed once this command is the
    /// oldest.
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
    /// The result of checking whether readers hold a lock that a request is waiting for. Contains
    /// that request if readers hold the lock, and otherwise `None`.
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
    /// The result of deleting a lock's contention marker, the key that a waiting client sets.
    /// Contains the hash of the lock's key if the marker existed.
    ///
    /// `None` requires no action. For that reason, a reply to `SCRIPT LOAD` is also reported as
    /// `ContentionMarkerTaken(None)`.
    ContentionMarkerTaken(Option<u64>),
    /// The result of setting a lock's contention marker, a key from which the holder learns that a
    /// client is waiting. Contains the request that created the marker. `None` if the marker
    /// already existed or could not be set.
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
