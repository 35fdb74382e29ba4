//! The test of whether a node can wake waiters by pub/sub, for `quorlock check`.

use bytes::BufMut;

use crate::{
    error::NodeError,
    redlock::wire::{
        acl::Permission, queue::CHANNEL_PREFIX, resp::encode::command, server_error::ServerError,
    },
    types::NodeReport,
};

/// Appends a `PUBLISH` to the test channel.
pub(crate) fn encode_publish(out: &mut impl BufMut) {
    command(out, &[b"PUBLISH", channel().as_bytes(), b""]);
}

/// Appends a `SUBSCRIBE` to the test channel. In RESP3, its confirmation is a push message.
pub(crate) fn encode_subscribe(out: &mut impl BufMut) {
    command(out, &[b"SUBSCRIBE", channel().as_bytes()]);
}

/// Appends an `SPUBLISH` to a test channel in the slot of `key`.
pub(crate) fn encode_shard_publish(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"SPUBLISH", &[channel().as_bytes(), key].concat(), b""]);
}

/// Appends an `SSUBSCRIBE` to a test channel in the slot of `key`, which must have a hash tag.
pub(crate) fn encode_shard_subscribe(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"SSUBSCRIBE", &[channel().as_bytes(), key].concat()]);
}

/// Returns a channel that the ACL pattern for wake-ups covers and that no locker uses.
fn channel() -> String {
    format!("{CHANNEL_PREFIX}check")
}

/// Records the ACL rule that is missing if `error` is a denial of the command for `permission`.
/// Returns `true` if it is such a denial.
pub(crate) fn record_denial(
    node: &mut NodeReport,
    permission: Permission,
    error: &NodeError,
) -> bool {
    let rule = match ServerError::from_node_error(error) {
        Some(ServerError::Denied) => permission.rule().into(),
        // The denial of a channel is worded like that of a key.
        Some(ServerError::KeyDenied) => Permission::WakeChannels.rule().into(),
        _ => return false,
    };
    if !node.missing_rights.contains(&rule) {
        node.missing_rights.push(rule);
    }
    true
}
