//! The test of whether a server runs other commands in the middle of a script, for
//! `quorlock check`.

use bytes::BufMut;

use crate::redlock::wire::resp::{
    decode::{Reply, ReplyKind},
    encode::command,
};

/// Appends a call of the script that writes `value` to the unused `key`, watches the key and deletes
/// it.
pub(crate) fn encode(out: &mut impl BufMut, key: &[u8], value: &[u8]) {
    command(out, &[b"EVAL", SCRIPT.as_bytes(), b"1", key, value]);
}

/// Returns whether the key changed while the script ran, or `None` if the script failed.
pub(crate) fn parse(reply: Reply<'_>) -> Option<bool> {
    match reply.kind() {
        ReplyKind::Bulk(b"changed") => Some(true),
        ReplyKind::Bulk(b"same") => Some(false),
        _ => None,
    }
}

const SCRIPT: &str = include_str!("../../../../lua/interleave.lua");
