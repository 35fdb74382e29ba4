//! The keys that a script can write, as `lua/hidden.lua` reports them.

use crate::{error::ProtocolError, redlock::wire::resp::decode::ReplyKind};

/// The keys that a script can write.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Reach {
    /// Only the keys that its call declares. That is also assumed if the test was omitted, or if
    /// the server hides commands from scripts.
    #[default]
    Declared,
    All,
    /// The server has refused the test, or all of its writes, so the test must be repeated.
    Unknown,
}

impl Reach {
    /// Interprets the reply to `lua/hidden.lua`.
    pub fn parse(reply: ReplyKind<'_>) -> Result<Self, ProtocolError> {
        match reply {
            ReplyKind::Integer(1) => Ok(Self::Declared),
            ReplyKind::Integer(2) => Ok(Self::Unknown),
            ReplyKind::Integer(3) => Ok(Self::All),
            ReplyKind::Error(text) | ReplyKind::BulkError(text) => {
                let hides_commands = text.split(|byte| *byte == b' ').any(|it| it == b"HIDDEN");
                Ok(if hides_commands { Self::Declared } else { Self::Unknown })
            }
            _ => Err(ProtocolError::UnexpectedReply),
        }
    }
}
