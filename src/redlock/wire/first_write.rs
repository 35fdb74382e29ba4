//! The record that dates when a new server began to accept writes.
//!
//! A server's uptime includes the time in which it loads its data or waits for a replica, and it
//! reports no time for the end of that. The first client that can write therefore creates a key,
//! whose TTL tells every client how long ago that was.

use std::time::Duration;

use super::{
    notification::{RemainingTtl, parse_pttl},
    resp::decode::Reply,
    uptime::YOUTH,
};
use crate::error::ProtocolError;

/// The lifetime of the record. It outlasts the server's youth, with a margin for whole seconds.
pub(crate) const TTL: Duration = YOUTH.saturating_add(Duration::from_secs(2));

/// Returns the key of the record. No lock can have that name, because its suffix is reserved.
///
/// The name includes the server's `run_id`, because a snapshot can restore an earlier record.
pub(crate) fn key(key_prefix: &[u8], run_id: Option<&str>) -> Vec<u8> {
    let run_id = run_id.unwrap_or_default().as_bytes();
    [key_prefix, b"quorlock:writable:", run_id, b":fencing-counter:somebody-waits"].concat()
}

/// Parses the reply to the record's `PTTL`. Returns the record's age, if it exists.
pub(crate) fn parse_age(reply: Reply<'_>) -> Result<Option<Duration>, ProtocolError> {
    Ok(match parse_pttl(reply)? {
        RemainingTtl::ExpiresIn(left) => Some(TTL.saturating_sub(left)),
        RemainingTtl::NoExpiry | RemainingTtl::Gone | RemainingTtl::Unknown => None,
    })
}
