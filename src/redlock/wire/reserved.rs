//! The names that no resource may have, because quorlock's own keys end like them.
//!
//! Such a lock would appear taken while the other key exists, so its job could be skipped.

use super::{
    cluster::probe::{BACKUP_KEY, RECORD_KEY},
    failover::marker::MARKER_KEY,
    force_record, hold_record,
    queue::{QUEUE_SUFFIX, RELEASE_RECORD_SUFFIX, RESERVED_SUFFIX, TAIL_SUFFIX},
};
use crate::{
    redlock::{
        kind::COUNTER_SUFFIX,
        util::hash_slot::{without_number, without_tag},
    },
    types::Token,
};

/// Returns `true` if `name` can be that of a key which accompanies a lock or exists on every node.
pub(crate) fn is_helper_key(name: &[u8]) -> bool {
    let queue = name.strip_suffix(TAIL_SUFFIX).or_else(|| name.strip_suffix(RELEASE_RECORD_SUFFIX));
    name.ends_with(COUNTER_SUFFIX)
        || name.ends_with(RESERVED_SUFFIX)
        || without_tag(queue.unwrap_or(name)).ends_with(QUEUE_SUFFIX)
        || is_record(name, hold_record::INFIX, hold_record::TOKEN_DIGITS)
        || is_record(name, force_record::INFIX, Token::GROUP_LEN)
}

/// Returns `true` if `name` can be that of a key which only Sentinel and cluster nodes store.
pub(crate) fn is_failover_key(name: &[u8]) -> bool {
    [MARKER_KEY, BACKUP_KEY, RECORD_KEY].iter().any(|key| without_number(name).ends_with(key))
}

/// Returns `true` if `name` ends in `infix` and the first `len` digits of a token.
fn is_record(name: &[u8], infix: &[u8], len: usize) -> bool {
    let name = without_tag(name);
    let (stem, digits) = name.split_at(name.len().saturating_sub(len));
    stem.ends_with(infix) && digits.iter().all(|digit| Token::is_digit(*digit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redlock::{
        util::hash_slot::{key_in_slots, sibling_key},
        wire::{flush_marker, queue},
    };

    #[test]
    fn every_key_beside_a_lock_is_reserved() {
        assert!(is_helper_key(flush_marker::NAME));
        for key in [&b"mail"[..], b"{mail}:1", b"a}b"] {
            for is_cluster_mode in [false, true] {
                let queue = queue::queue_key(key, is_cluster_mode).unwrap();
                let token = Token::NONE;
                let names = [
                    queue.to_vec(),
                    [&queue, TAIL_SUFFIX].concat(),
                    queue::release_record_key(key, is_cluster_mode).unwrap(),
                    hold_record::key(key, token.as_str().as_bytes(), is_cluster_mode)
                        .unwrap()
                        .to_vec(),
                    force_record::key(key, &token, is_cluster_mode).unwrap().to_vec(),
                ];
                let counter = sibling_key(key, COUNTER_SUFFIX).map(|name| name.to_vec());
                for name in names.into_iter().chain(counter) {
                    assert!(is_helper_key(&name), "{}", name.escape_ascii());
                }
            }
        }
    }

    #[test]
    fn every_key_of_a_cluster_master_is_reserved() {
        for prefix in [&b""[..], b"{app}"] {
            for key in [MARKER_KEY, BACKUP_KEY, RECORD_KEY] {
                let name = key_in_slots(&[0..=16383], &[prefix, key].concat()).unwrap();
                assert!(is_failover_key(&name), "{}", name.escape_ascii());
            }
        }
    }

    #[test]
    fn similar_names_stay_available() {
        for name in [
            "wait-queue",
            "mail:wait-queue:1",
            "mail:wait-queue{acme}",
            "mail:wait-queue:tail:released",
            "mail:tail",
            "mail:released",
            "mail:quorlock-hold:12",
            "mail:quorlock-hold:xyz",
            "quorlock:run{job}",
            "quorlock:run{}",
        ] {
            assert!(!is_helper_key(name.as_bytes()) && !is_failover_key(name.as_bytes()), "{name}");
        }
    }
}
