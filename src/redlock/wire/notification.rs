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
    decode::{Kind, Reply},
    encode::command,
};
use crate::error::ProtocolError;

/// A key's remaining lifetime on one node, as reported by `PTTL`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
// @rename RemainingTtl
pub enum Remaining {
    /// The key expires after this time, unless it is changed first.
    // @rename ExpiresIn
    Ends(Duration),
    /// The key exists and has no expiry.
    // @rename NoExpiry
    Endless,
    /// The key does not exist.
    Gone,
    /// The node returned an error instead of a TTL.
    Unknown,
}

/// The command that enables notifications for all keys that the connection reads afterwards.
/// `NOLOOP` omits the connection's own changes, which the client already knows about.
pub const TRACK_READS: &[&[u8]] = &[b"CLIENT", b"TRACKING", b"ON", b"NOLOOP"];

/// Appends a `PTTL` command for `key`.
// @rename encode_pttl
pub fn ask_remaining(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"PTTL", key]);
}

/// Appends a command that checks whether readers hold `key`. It reads only the first seven bytes,
/// because the value could be arbitrarily large.
// @rename encode_reader_probe
pub fn ask_who(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"GETRANGE", key, b"0", b"6"]);
}

/// Parses the reply to [`encode_reader_probe`]. Returns `true` if the key holds a shared lock.
// @rename parse_reader_probe
pub fn is_shared(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        Kind::Bulk(value) => Ok(value == b"shared:"),
        Kind::Null | Kind::Error(_) | Kind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Parses the reply to `CLIENT TRACKING` or `CLIENT CACHING`. Returns `true` if the server accepted
/// the command.
// @rename parse_tracking
pub fn tells(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        Kind::Simple(b"OK") => Ok(true),
        Kind::Error(_) | Kind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Parses the reply to `PTTL`.
// @rename parse_pttl
pub fn remaining(reply: Reply<'_>) -> Result<Remaining, ProtocolError> {
    match reply.kind() {
        Kind::Integer(-2) => Ok(Remaining::Gone),
        Kind::Integer(-1) => Ok(Remaining::Endless),
        Kind::Error(_) | Kind::BulkError(_) => Ok(Remaining::Unknown),
        Kind::Integer(millis) => match u64::try_from(millis) {
            Ok(millis) => Ok(Remaining::Ends(Duration::from_millis(millis))),
            Err(_) => Err(ProtocolError::UnexpectedReply),
        },
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Parses a push message as an invalidation.
///
/// Returns `Some(Some(key))` if one key has changed, `Some(None)` if any key may have changed (as
/// after `FLUSHALL`), and `None` if the push is not an invalidation.
// @rename parse_invalidation
pub fn invalidated(push: Reply<'_>) -> Option<Option<Box<[u8]>>> {
    let mut children = push.children();
    let (kind, keys) = (children.next()?.kind(), children.next()?);
    if !matches!(kind, Kind::Bulk(b"invalidate") | Kind::Simple(b"invalidate")) {
        return None;
    }
    let mut keys = keys.children();
    match (keys.next().map(|key| key.kind()), keys.next()) {
        (Some(Kind::Bulk(key)), None) => Some(Some(key.into())),
        // The push covers all keys or lists several. Servers list several only in a tracking mode
        // that this client does not use.
        _ => Some(None),
    }
}
