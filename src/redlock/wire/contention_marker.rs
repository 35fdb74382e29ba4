//! The word that is left beside a lock by who waits for it in vain.
//!
//! It has a key of its own on each node that has refused the lock. Whoever takes that lock again and again looks for it, and
//! takes it away, so that each is heard once.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

use super::resp::{
    decode::{Kind, Reply},
    encode::{Decimal, command},
};
use crate::error::ProtocolError;

/// What the word's key has behind its lock's. No lock's own key ends in this.
pub const WORD_SUFFIX: &[u8] = b":somebody-waits";

/// Appends the command that leaves it.
pub fn leave(out: &mut impl BufMut, key: &[u8]) {
    let millis = Decimal::new(u64::try_from(WORD_TTL.as_millis()).unwrap_or(u64::MAX));
    command(out, &[b"SET", &beside(key), b"1", b"NX", b"PX", millis.as_bytes()]);
}

/// Whether nobody else had left any.
pub fn left(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        Kind::Simple(b"OK") => Ok(true),
        Kind::Null | Kind::Error(_) | Kind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

/// Appends the command that looks for it and takes it away.
pub fn take(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"DEL", &beside(key)]);
}

/// Whether there was any.
pub fn taken(reply: Reply<'_>) -> Result<bool, ProtocolError> {
    match reply.kind() {
        Kind::Integer(count @ (0 | 1)) => Ok(count == 1),
        Kind::Error(_) | Kind::BulkError(_) => Ok(false),
        _ => Err(ProtocolError::UnexpectedReply),
    }
}

fn beside(key: &[u8]) -> SmallVec<[u8; 128]> {
    let mut word = SmallVec::from_slice(key);
    word.extend_from_slice(WORD_SUFFIX);
    word
}

/// Longer than most hold a lock that they take again and again: it is to be found when that is released.
const WORD_TTL: Duration = Duration::from_secs(10);
