//! Commands for waiting on a key without polling: TTL checks and invalidation notifications.
//!
//! Notifications use server-assisted client-side caching (see "Client-side caching" on redis.io).
//! The server tracks the keys that a connection has read. It pushes one invalidation when such a
//! key is deleted, extended or overwritten by any client, or is found to have expired. `SWAPDB`
//! causes no invalidation.
//!
//! A notification only shortens a wait that is bounded anyway, so a lost one delays the waiter but
//! does no other harm.

use std::time::Duration;

use bytes::BufMut;

use super::resp::{
    decode::{Reply, ReplyKind},
    encode::command,
};
use crate::error::ProtocolError;

/// A key's remaining lifetime on one node, as reported by `PTTL`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RemainingTtl {
    /// The key expires after this time, unless it is changed first.
    ExpiresIn(Duration),
    /// The key exists and has no expiry.
    NoExpiry,
    /// The key does not exist.
    Gone,
    /// The node returned an error instead of a TTL.
    Unknown,
}

/// The command that enables invalidation notifications for all keys that the connection reads
/// afterwards. `NOLOOP` omits the connection's own changes, which the client already knows about.
pub const TRACK_READS: &[&[u8]] = &[b"CLIENT", b"TRACKING", b"ON", b"NOLOOP"];

/// The command that enables invalidation notifications only for the reads that follow
/// [`TRACK_NEXT`].
///
/// A server keeps a tracked name until that key is next written, so a waiter must not track keys
/// that may never exist. It needs to hear of its own connection's changes, because they too end the
/// tracking of a key.
pub const TRACK_CHOSEN: &[&[u8]] = &[b"CLIENT", b"TRACKING", b"ON", b"OPTIN"];
pub const TRACK_NEXT: &[&[u8]] = &[b"CLIENT", b"CACHING", b"YES"];

/// Appends a `PTTL` command for `key`.
pub fn encode_pttl(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"PTTL", key]);
}

/// Parses the reply to `CLIENT TRACKING` or `CLIENT CACHING`. Returns `true` if the server accepted
/// the command.
pub fn parse_tracking(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        ReplyKind::Simple(b"OK") => Ok(true),
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Parses the reply to `PTTL`.
pub fn parse_pttl(reply: Reply<'_>) -> Result<RemainingTtl, ProtocolError> {
    match reply.kind() {
        ReplyKind::Integer(-2) => Ok(RemainingTtl::Gone),
        ReplyKind::Integer(-1) => Ok(RemainingTtl::NoExpiry),
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(RemainingTtl::Unknown),
        ReplyKind::Integer(millis) => match u64::try_from(millis) {
            Ok(millis) => Ok(RemainingTtl::ExpiresIn(Duration::from_millis(millis))),
            Err(_) => Err(ProtocolError::UnexpectedReply),
        },
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Returns `true` if the invalidation `push` reports a flush. It then has a null for its keys.
pub fn is_flush(push: Reply<'_>) -> bool {
    push.children().nth(1).is_some_and(|keys| keys.kind() == ReplyKind::Null)
}

/// Parses a push message as an invalidation.
///
/// Returns `Some(Some(key))` if one key has changed, `Some(None)` if the push does not name exactly
/// one key (as after `FLUSHALL`), and `None` if the push is not an invalidation.
pub fn parse_invalidation(push: Reply<'_>) -> Option<Option<Box<[u8]>>> {
    let mut children = push.children();
    let kind = children.next()?.kind();
    let keys = children.next()?;
    if !matches!(kind, ReplyKind::Bulk(b"invalidate") | ReplyKind::Simple(b"invalidate")) {
        return None;
    }
    let mut keys = keys.children();
    match (keys.next().map(|key| key.kind()), keys.next()) {
        (Some(ReplyKind::Bulk(key)), None) => Some(Some(key.into())),
        // The push covers all keys or lists several. Servers list several only in a tracking mode
        // that this client does not use.
        _ => Some(None),
    }
}
