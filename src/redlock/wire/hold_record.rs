//! The hold record, which tells `status` that only a minimum hold keeps a released lock.
//!
//! It is a separate key, because older clients would show any addition to the lock's value as part
//! of the label. It expires with the minimum hold. No lock operation reads it.

use std::time::Duration;

use bytes::BufMut;
use smallvec::SmallVec;

use super::command::encode_set_absent;
use crate::redlock::util::hash_slot::tagged_key;

/// Returns the key of the record for the holder of the lock `key` with `token`. Returns `None` if
/// no name is in the lock's slot.
pub(crate) fn key(key: &[u8], token: &[u8], is_cluster_mode: bool) -> Option<SmallVec<u8, 128>> {
    let suffix = [INFIX, token.get(..TOKEN_DIGITS)?].concat();
    if is_cluster_mode { tagged_key(key, &suffix) } else { Some([key, &suffix].concat().into()) }
}

/// Appends the command that writes `record` for the rest of a minimum hold, unless the key exists.
/// See [`encode_set_absent`] for `checks_key`.
pub(crate) fn encode(out: &mut impl BufMut, record: &[u8], rest: Duration, checks_key: bool) {
    let millis = rest.as_millis().max(1).to_string();
    encode_set_absent(out, record, VALUE, millis.as_bytes(), checks_key);
}

/// The text between the lock's key and the token's digits in the key of a record.
pub(super) const INFIX: &[u8] = b":quorlock-hold:";

/// The value of every record, which no lock has.
pub(crate) const VALUE: &[u8] = b"1";

/// The number of a token's digits in the key. They tell the holders of one lock apart. With more,
/// a server would have to track ever new keys for a client that watches a busy lock.
pub(super) const TOKEN_DIGITS: usize = 3;
