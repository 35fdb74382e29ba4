//! The contention marker, a key by which a waiter signals that it keeps losing the race for a lock.
//!
//! The waiter sets the marker on each node that refused it. A process that reacquires the lock
//! repeatedly checks for the marker and deletes it in the same command, so each marker is seen only
//! once.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

use super::resp::{
    decode::{Reply, ReplyKind},
    encode::{Decimal, command},
};
use crate::error::ProtocolError;

/// Suffix that turns a lock's key into the key of its contention marker, which a waiter sets to
/// signal that it keeps losing the race for the lock. Resource names must not end in this suffix.
pub const CONTENTION_SUFFIX: &[u8] = b":somebody-waits";

/// Appends the command that sets the contention marker for the lock `key`. The marker is a separate
/// key that asks a process which keeps reacquiring the lock to give other waiters a turn.
pub fn encode_set(out: &mut impl BufMut, key: &[u8]) {
    let millis = Decimal::new(u64::try_from(MARKER_TTL.as_millis()).unwrap_or(u64::MAX));
    command(out, &[b"SET", &marker_key(key), b"1", b"NX", b"PX", millis.as_bytes()]);
}

/// Parses the reply to the `SET NX` from [`encode_set`]. Returns `true` if the command created the
/// contention marker key, and `false` if that key already existed or the server returned an error.
pub fn parse_set(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        ReplyKind::Simple(b"OK") => Ok(true),
        ReplyKind::Null | ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Appends a `DEL` of the contention marker for the lock `key`. The reply shows whether a waiter
/// had set the marker to ask for a turn with the lock.
pub fn encode_take(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"DEL", &marker_key(key)]);
}

/// Parses the reply to the `DEL` from [`encode_take`]. Returns `true` if the contention marker
/// existed, which means that a waiter has asked for a turn with the lock.
pub fn parse_take(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        ReplyKind::Integer(count @ (0 | 1)) => Ok(count == 1),
        ReplyKind::Error(_) | ReplyKind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

fn marker_key(key: &[u8]) -> SmallVec<[u8; 128]> {
    let mut marker = SmallVec::from_slice(key);
    marker.extend_from_slice(CONTENTION_SUFFIX);
    marker
}

/// TTL of the contention marker, the key that a waiter sets to ask for a turn with a lock.
///
/// The marker must still exist when the holder releases the lock. The TTL is therefore longer than
/// a process usually holds a lock that it keeps reacquiring.
const MARKER_TTL: Duration = Duration::from_secs(10);
