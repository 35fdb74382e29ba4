//! The record by which a forced release tells a live holder that it must not keep its key.
//!
//! A holder cannot otherwise tell an operator from a flush or an eviction.

use smallvec::SmallVec;

use crate::{redlock::util::hash_slot::tagged_key, types::Token};

/// The text between the lock's key and the token's digits in the key of a record.
pub(super) const INFIX: &[u8] = b":quorlock-forced:";

/// Returns the key of the record for the holder of the lock `key` with `token`. Returns `None` if
/// no name is in the lock's slot.
///
/// The key has the digits that all tokens of a reader group share, because the group's own token
/// keeps changing.
pub(crate) fn key(key: &[u8], token: &Token, is_cluster_mode: bool) -> Option<SmallVec<u8, 128>> {
    let suffix = [INFIX, token.group_digits()].concat();
    if is_cluster_mode { tagged_key(key, &suffix) } else { Some([key, &suffix].concat().into()) }
}
