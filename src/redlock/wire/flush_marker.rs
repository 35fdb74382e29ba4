//! The flush marker, a key whose absence shows that a node has lost its data.
//!
//! Its value is random, so a client also notices a flush after which another has created it anew.
//! Its TTL carries the node's pause: the time by which it exceeds [`LIFETIME`]. `rules/flush.rs`
//! has the rules.

use std::time::Duration;

use bytes::BufMut;

use super::{
    command::encode_set_absent,
    queue::is_creation_reply,
    resp::{
        decode::{Reply, ReplyKind},
        encode::command,
    },
    server_error::ServerError,
};
use crate::error::ProtocolError;

/// The result of reading the marker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Marker {
    Absent,
    /// The marker's value, or zero if that is no number.
    Present(u64),
    /// The read has failed for a reason that may pass.
    Unknown,
    /// This client may not use the key.
    Denied,
}

impl Marker {
    /// Parses the reply to `GET`.
    pub(crate) fn parse(reply: Reply<'_>) -> Result<Self, ProtocolError> {
        Ok(match reply.kind() {
            ReplyKind::Null => Self::Absent,
            ReplyKind::Bulk(value) => {
                Self::Present(String::from_utf8_lossy(value).parse().unwrap_or(0))
            }
            ReplyKind::Error(text) | ReplyKind::BulkError(text) => {
                match ServerError::classify(text) {
                    ServerError::Denied | ServerError::KeyDenied | ServerError::NotALock => {
                        Self::Denied
                    }
                    _ => Self::Unknown,
                }
            }
            _ => return Err(ProtocolError::UnexpectedReply),
        })
    }
}

/// The result of creating the marker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Creation {
    /// The server rejects all writes for now.
    Rejected,
    /// The marker exists, or waiting would not change that it cannot be created.
    Settled,
}

impl Creation {
    pub(crate) fn parse(reply: Reply<'_>) -> Result<Self, ProtocolError> {
        match reply.kind() {
            ReplyKind::Error(text) | ReplyKind::BulkError(text)
                if ServerError::classify(text) == ServerError::Unavailable =>
            {
                Ok(Self::Rejected)
            }
            _ if is_creation_reply(reply) => Ok(Self::Settled),
            _ => Err(ProtocolError::UnexpectedReply),
        }
    }
}

/// Returns the key of the marker. No lock can have that name, because its suffix is reserved.
pub(crate) fn key(key_prefix: &[u8]) -> Box<[u8]> {
    [key_prefix, NAME].concat().into()
}

/// Appends the command that creates the marker with the value `id` and a `pause`, unless it exists.
/// See [`encode_set_absent`] for `checks_key`.
pub(crate) fn encode_creation(
    out: &mut impl BufMut,
    key: &[u8],
    id: u64,
    pause: Duration,
    checks_key: bool,
) {
    encode_set_absent(out, key, id.to_string().as_bytes(), ttl(pause).as_bytes(), checks_key);
}

/// Appends the command that makes the pause last for at least `pause`, unless the marker has the
/// value `intact`. It creates an absent marker with the value `id`.
pub(crate) fn encode_prolonging(
    out: &mut impl BufMut,
    key: &[u8],
    id: u64,
    pause: Duration,
    intact: Option<u64>,
) {
    let id = id.to_string();
    let ttl = ttl(pause);
    let intact = intact.map_or_default(|value| value.to_string());
    let script = PROLONG_PAUSE.as_bytes();
    command(out, &[b"EVAL", script, b"1", key, id.as_bytes(), ttl.as_bytes(), intact.as_bytes()]);
}

/// Appends the command that renews the marker, and sets the `pause`.
pub(crate) fn encode_renewal(out: &mut impl BufMut, key: &[u8], pause: Duration) {
    command(out, &[b"PEXPIRE", key, ttl(pause).as_bytes()]);
}

fn ttl(pause: Duration) -> String {
    (LIFETIME + pause).as_millis().to_string()
}

const PROLONG_PAUSE: &str = include_str!("../../../lua/prolong_pause.lua");

/// The marker's key without the key prefix.
pub const NAME: &[u8] = b"quorlock:flush:fencing-counter:somebody-waits";

/// The TTL of the marker at the end of a pause. A client renews it after half that time, so a
/// monthly job still finds it.
pub const LIFETIME: Duration = Duration::from_hours(64 * 24);
