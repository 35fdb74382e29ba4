//! Why a node gave no vote, and how it broke the protocol if it did.

use std::{fmt, io, sync::Arc, time::Duration};

/// Why a node gave no vote.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum NodeError {
    /// The server refuses the credentials, wants some, or does not let this user do what locks need. While
    /// logging in its own words are not repeated: some servers echo the password in them.
    Auth(Arc<str>),
    /// The node closed the connection.
    Closed,
    /// The server is not usable as a node as it is configured, and retrying will not help.
    Config(Arc<str>),
    /// The connection to the node was still being made.
    Connecting,
    /// The connection failed.
    Io(Arc<io::Error>),
    /// The node broke the protocol; the connection was closed.
    Protocol(ProtocolError),
    /// The server answered with an error. These are its words, escaped and cut to 200 bytes. The first word
    /// is its class: `LOADING`, `READONLY`, `OOM`, `NOPERM` …
    Server(Arc<str>),
    /// Nothing came in time.
    Timeout,
    /// More was waiting to be sent to this node than it is allowed to.
    Backlog,
    /// The node holds the lock but does not count yet. It got the lock late or by repair, and counts
    /// after a later extension. For a permit, the nodes may also list too many other clients.
    Joining,
    /// The node cannot count: it did not grant the lock in time, or an earlier, shorter extension
    /// may still reach it.
    LeftOut,
    /// The server was restarted and may have forgotten what it granted: it is asked for no new lock while an old one
    /// may still be held. See [`RestartGuard`](crate::RestartGuard).
    ///
    /// After a [failover](crate::manual::guarantees#failover), this quarantine may start only when
    /// the first client connects. Acquire with a timeout longer than `stays_away`.
    Restarted {
        /// For how long yet.
        stays_away: Duration,
    },
}

impl NodeError {
    /// Whether asking again is no use before a person has changed something: the credentials, or the server's
    /// configuration.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::Auth(_) | Self::Config(_))
    }
}

impl fmt::Display for NodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auth(text) | Self::Config(text) | Self::Server(text) => f.write_str(text),
            Self::Backlog => f.write_str("too much is waiting to be sent"),
            Self::Joining => f.write_str("came to hold the lock too late to count yet"),
            Self::Restarted { stays_away } => {
                write!(f, "restarted, asked for no new lock for another {stays_away:.1?}")
            }
            Self::Closed => f.write_str("the node closed the connection"),
            Self::Connecting => f.write_str("still connecting"),
            Self::LeftOut => f.write_str("its answer could not have counted"),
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

/// How a node broke the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum ProtocolError {
    /// A boolean was neither `t` nor `f`.
    BadBoolean,
    /// A floating-point number cannot be read.
    BadDouble,
    /// An integer is not an optional sign and digits, or does not fit.
    BadInteger,
    /// A length is negative, or otherwise impossible for its type.
    BadLength,
    /// A line or a bulk does not end in CRLF.
    BadLineEnd,
    /// A null carries something.
    BadNull,
    /// No reply starts with this byte.
    BadTypeByte(u8),
    /// A verbatim string is not three bytes, a colon and text.
    BadVerbatim,
    /// Replies are nested too deep.
    DepthExceeded,
    /// A reply came that nothing was asked for.
    Unasked,
    /// A reply, or a part of it, is larger than allowed.
    ReplyTooLarge,
    /// A streamed type of RESP3. No server sends them and this client does not read them.
    Streamed,
    /// The reply has another shape than the command's replies have.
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
            Self::BadNull => "a null carries something",
            // How a record of TLS begins: an alert, or a handshake.
            Self::BadTypeByte(0x15 | 0x16) => "the port speaks TLS (rediss://)",
            Self::BadTypeByte(byte) => {
                return write!(
                    f,
                    "not a Redis server: no reply starts with '{}'",
                    byte.escape_ascii()
                );
            }
            Self::BadVerbatim => "bad verbatim string",
            Self::DepthExceeded => "replies are nested too deep",
            Self::ReplyTooLarge => "a reply is too large",
            Self::Streamed => "streamed types are not supported",
            Self::Unasked => "a reply came that nothing was asked for",
            Self::UnexpectedReply => "a reply does not fit its command",
        };
        write!(f, "protocol error: {text}")
    }
}

impl std::error::Error for ProtocolError {}
