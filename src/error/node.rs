//! Errors of a single node, including protocol violations.

use std::{fmt, io, sync::Arc, time::Duration};

/// The reason why a node could not vote.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NodeError {
    /// The server rejected the credentials, requires authentication, or denies this user a command
    /// or key that locks need.
    ///
    /// The server's own message is omitted for login errors, because some servers echo the password
    /// in it.
    Auth(Arc<str>),
    /// The node closed the connection.
    Closed,
    /// The node is unusable because of how the server or the locker is set up, or because a fencing
    /// token counter holds an invalid value. Retrying will not help.
    Config(Arc<str>),
    /// The connection to the node was still being established.
    Connecting,
    /// The connection failed with an I/O error. This variant also covers some other failures, such
    /// as sentinels that report no master.
    Io(Arc<io::Error>),
    /// The node violated the protocol, and the connection was closed.
    Protocol(ProtocolError),
    /// The server replied with an error, or its reply shows that it cannot serve locks now.
    ///
    /// Usually contains the server's message, truncated to 200 bytes and escaped. That message
    /// starts with an error code, such as `LOADING`, `READONLY` or `OOM`.
    Server(Arc<str>),
    /// The node did not respond in time.
    Timeout,
    /// Too much data was already queued for this node.
    Backlog,
    /// The node was flushed, and grants no lock until the holders have written theirs back.
    ///
    /// That usually takes a tenth of a second. A request that needs the node's vote waits for it.
    Flushed,
    /// The node holds the lock but does not count towards the quorum yet.
    ///
    /// This happens if the node's grant arrived late, or if the locker later restored the lock on
    /// the node (see [`Builder::repair`](crate::Builder::repair)). The node starts to count once
    /// the other nodes have granted an extension.
    ///
    /// For a semaphore permit, this error can also mean that too many other clients hold or want a
    /// permit, according to the nodes.
    Joining,
    /// The node cannot count towards the quorum of this operation, because it did not grant the
    /// lock in time.
    LeftOut,
    /// The node is quarantined, because its server restarted and may have lost its locks.
    ///
    /// A quarantined node receives no requests for new locks while a lock that it lost may still be
    /// held. See [`RestartGuard`](crate::RestartGuard).
    ///
    /// After a failover, the quarantine might not start until the first client connects. To wait it
    /// out, acquire with a timeout longer than `stays_away`.
    #[doc(alias = "Quarantined")]
    Restarted {
        /// The time until the restarted node may vote on new locks again.
        #[doc(alias = "quarantine_remaining")]
        stays_away: Duration,
    },
}

impl NodeError {
    /// Returns `true` for [`Auth`](Self::Auth) and [`Config`](Self::Config) errors, which normally
    /// persist until an operator intervenes.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Auth(_) | Self::Config(_))
    }
}

impl fmt::Display for NodeError {
    /// Writes the error. The alternate form (`{:#}`) omits the full stop that ends a server's
    /// message, so that more text can follow.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auth(text) | Self::Config(text) | Self::Server(text) => {
                f.write_str(if f.alternate() { text.trim_end_matches('.') } else { text })
            }
            Self::Backlog => f.write_str("the send buffer for this node is full"),
            Self::Flushed => f.write_str("paused after a flush, while held locks are written back"),
            Self::Joining => {
                f.write_str("holds the lock, but does not count towards the quorum yet")
            }
            Self::Restarted { stays_away } => {
                write!(f, "quarantined for another {stays_away:.1?} after a restart or failover")
            }
            Self::Closed => f.write_str("the node closed the connection"),
            Self::Connecting => f.write_str("still connecting"),
            Self::LeftOut => f.write_str("cannot count towards this quorum"),
            Self::Io(error) => error.fmt(f),
            Self::Protocol(error) => error.fmt(f),
            Self::Timeout => f.write_str("timed out"),
        }
    }
}

impl std::error::Error for NodeError {}

impl From<ProtocolError> for NodeError {
    fn from(error: ProtocolError) -> Self {
        Self::Protocol(error)
    }
}

impl From<io::Error> for NodeError {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}

/// A violation of the Redis protocol (RESP) by a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// A boolean was neither `t` nor `f`.
    BadBoolean,
    /// A floating-point number was malformed.
    BadDouble,
    /// An integer was malformed or out of range.
    BadInteger,
    /// A length was negative or otherwise invalid for its type.
    BadLength,
    /// A line or bulk string did not end in CRLF.
    BadLineEnd,
    /// A null reply had a payload.
    BadNull,
    /// A reply started with this byte, which is not a RESP type marker.
    BadTypeByte(u8),
    /// A verbatim string did not start with a three-byte format and a colon.
    BadVerbatim,
    /// A reply was nested too deeply.
    DepthExceeded,
    /// A reply arrived although no command was pending.
    Unasked,
    /// A reply, or part of one, exceeded the size limit.
    ReplyTooLarge,
    /// A reply used a streamed RESP3 type. Servers do not send these, and this client does not
    /// support them.
    Streamed,
    /// A reply had the wrong type or structure for its command.
    UnexpectedReply,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::BadBoolean => "bad boolean",
            Self::BadDouble => "bad floating-point number",
            Self::BadInteger => "bad integer",
            Self::BadLength => "bad length",
            Self::BadLineEnd => "a line does not end in CRLF",
            Self::BadNull => "a null reply has a payload",
            // These bytes start a TLS alert record and a TLS handshake record.
            Self::BadTypeByte(0x15 | 0x16) => "the port expects TLS; use rediss://",
            Self::BadTypeByte(byte) => {
                return write!(
                    f,
                    "not a Redis server: no reply starts with '{}'",
                    byte.escape_ascii()
                );
            }
            Self::BadVerbatim => "bad verbatim string",
            Self::DepthExceeded => "a reply is nested too deeply",
            Self::ReplyTooLarge => "a reply is too large",
            Self::Streamed => "streamed types are not supported",
            Self::Unasked => "a reply arrived while no command was pending",
            Self::UnexpectedReply => "a reply does not match its command",
        };
        write!(f, "protocol error: {text}")
    }
}

impl std::error::Error for ProtocolError {}
