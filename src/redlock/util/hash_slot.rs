//! Hash slots of Redis Cluster.
//!
//! A key belongs to one of 16384 slots, chosen by the CRC16 of its hash tag, or of the whole key if
//! it has no tag. See "Redis cluster specification" on redis.io.

use std::ops::RangeInclusive;

use crc::{CRC_16_XMODEM, Crc};
use smallvec::SmallVec;

/// Number of hash slots in a cluster.
pub const SLOTS: u16 = 1 << 14;

/// Returns the hash slot of `key`.
pub fn slot_of(key: &[u8]) -> u16 {
    CRC16.checksum(tag(key).unwrap_or(key)) % SLOTS
}

/// Returns a key name that is derived from `key`, ends in `suffix` and has the same hash slot.
///
/// A key without a hash tag is wrapped in braces. Returns `None` if such a key contains `}`,
/// because that brace would end the new tag too early.
pub fn sibling_key(key: &[u8], suffix: &[u8]) -> Option<SmallVec<u8, 128>> {
    let is_plain = !key.contains(&b'}');
    let (open, close): (&[u8], &[u8]) = match tag(key) {
        Some(_) => (b"", b""),
        None if is_plain => (b"{", b"}"),
        None => return None,
    };
    Some([open, key, close, suffix].into_iter().flatten().copied().collect())
}

/// Returns `key` followed by `suffix` and, unless `key` has a hash tag, a tag that keeps the result
/// in the slot of `key`. Returns `None` if a stray `{` in `key` defeats that tag.
pub fn tagged_key(key: &[u8], suffix: &[u8]) -> Option<SmallVec<u8, 128>> {
    let mut name: SmallVec<_, _> = key.iter().chain(suffix).copied().collect();
    if tag(key).is_none() {
        name.push(b'{');
        name.extend(tag_for(slot_of(key)));
        name.push(b'}');
    }
    (slot_of(&name) == slot_of(key)).then_some(name)
}

/// Returns `name` without the tag that [`tagged_key`] may have appended.
pub(crate) fn without_tag(name: &[u8]) -> &[u8] {
    match name {
        [stem @ .., b'{', b'@'..=b'O', b'@'..=b'O', b'@'..=b'O', b'@'..=b'O', b'}'] => stem,
        _ => name,
    }
}

/// Returns `name` without the `{N}` that [`key_in_slots`] may have appended.
pub(crate) fn without_number(name: &[u8]) -> &[u8] {
    let Some(open) = name.strip_suffix(b"}") else { return name };
    let digits = open.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    match &open[..open.len() - digits] {
        [stem @ .., b'{'] if digits > 0 => stem,
        _ => name,
    }
}

/// Returns a hash tag of four characters from `@` to `O` that hashes to `slot`.
///
/// A CRC is linear, so flipping a fixed set of bits in the tag flips one bit of its slot.
fn tag_for(slot: u16) -> [u8; 4] {
    /// For each bit of the slot, the bits to flip in the low halves of the four characters.
    const FLIPS: [u16; 14] = [
        0x1afa, 0x06ed, 0x277b, 0x110c, 0x2a91, 0x39c0, 0x1f63, 0x277f, 0x1104, 0x2208, 0x1bea,
        0x04cd, 0x233b, 0x198c,
    ];
    let difference = slot ^ slot_of(b"@@@@");
    let flips = (0..).zip(FLIPS).filter(|(bit, _)| difference >> bit & 1_u16 == 1);
    let [high, low] = flips.fold(0, |bits, (_, flip)| bits ^ flip).to_be_bytes();
    [high >> 4, high & 15, low >> 4, low & 15].map(|half| b'@' | half)
}

/// Returns a key of the form `name{N}` that hashes to one of `slots`, or `None` if none is found.
///
/// `N` is the lowest number that works, so all clients choose the same key, and the choice rarely
/// changes when a master gains or loses a few slots. A `name` that already contains `{` is returned
/// unchanged if it hashes to one of `slots`.
pub fn key_in_slots(slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    find_key(0, slots, name)
}

/// Returns a second key of the form `name{N}` that hashes to one of `slots`.
///
/// It takes `N` from a higher range than [`key_in_slots`] does, so the two keys most likely hash to
/// different slots. If `name` already contains `{`, both functions return the same result.
pub fn alternate_key_in_slots(slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    find_key(TRIES_MAX, slots, name)
}

fn find_key(first: u32, slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    let is_in_slots = |key: &[u8]| is_in(slots, key);
    if slots.is_empty() {
        return None;
    }
    if name.contains(&b'{') {
        // The name may already have a hash tag. An appended tag would then be ignored.
        return is_in_slots(name).then(|| name.into());
    }
    let mut numbers = (first..first + TRIES_MAX).map(|number| number.to_string());
    let number = numbers.find(|number| is_in_slots(number.as_bytes()))?;
    Some([name, b"{", number.as_bytes(), b"}"].concat().into())
}

/// Returns `true` if `key` hashes to one of `slots`.
pub fn is_in(slots: &[RangeInclusive<u16>], key: &[u8]) -> bool {
    let slot = slot_of(key);
    slots.iter().any(|slots| slots.contains(&slot))
}

/// Returns the hash slot ranges `slots` with `slot` removed.
pub fn without(slots: &[RangeInclusive<u16>], slot: u16) -> Vec<RangeInclusive<u16>> {
    let split = |range: &RangeInclusive<u16>| {
        let start = *range.start();
        let end = *range.end() + 1;
        [start..end.min(slot), start.max(slot + 1)..end]
    };
    let parts = slots.iter().flat_map(split).filter(|part| !part.is_empty());
    parts.map(|part| part.start..=part.end - 1).collect()
}

/// The remedy for a command whose keys are in different slots.
pub(crate) const HASH_TAG_HINT: &str =
    "give the names a common hash tag, as in {orders}/41 and {orders}/42";

/// Number of hash tags to try when searching for a key that hashes to one of a master's slots.
///
/// The tags are decimal numbers. Those in `0..TRIES_MAX` cover all 16384 slots. An alternate key
/// uses those in `TRIES_MAX..2 * TRIES_MAX`, which miss 96 slots.
const TRIES_MAX: u32 = 7 * 16384;

/// Returns the hash tag of `key`: the bytes between the first `{` and the next `}`, if not empty.
fn tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let inner = &key[open + 1..];
    let len = inner.iter().position(|byte| *byte == b'}')?;
    Some(&inner[..len]).filter(|tag| !tag.is_empty())
}

/// A `static`, so that its lookup table exists only once.
static CRC16: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tagged_key_keeps_the_prefix_and_the_slot() {
        assert!((0..SLOTS).all(|slot| slot_of(&tag_for(slot)) == slot));
        for key in ["locks/job", "a}b"].map(str::as_bytes) {
            let name = tagged_key(key, b":q").unwrap();
            assert!(name.starts_with(key) && slot_of(&name) == slot_of(key));
        }
        assert_eq!(tagged_key(b"{a}/1", b":q").as_deref(), Some(&b"{a}/1:q"[..]));
        assert_eq!(tagged_key(b"a{b", b":q"), None);
    }

    /// The slots come from `CLUSTER KEYSLOT` on Redis 7.0.
    #[test]
    fn slots_match_cluster_keyslot() {
        for (key, slot) in [
            ("foo", 12182),
            ("{foo}", 12182),
            ("a{foo}b", 12182),
            ("a{foo}{bar}", 12182),
            ("", 0),
            ("{}foo", 9500),
            ("foo{}{bar}", 8363),
            ("foo{{bar}}zap", 4015),
            ("a}b", 7866),
            ("a{b", 13340),
        ] {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn key_is_found_for_any_slot() {
        for slot in [0, 5000, 16383] {
            let key = key_in_slots(&[slot..=slot], b"locks/nobody").unwrap();
            assert!(key.starts_with(b"locks/nobody{") && slot_of(&key) == slot);
        }
        assert_eq!(key_in_slots(&[0..=16383], b"a").as_deref(), Some(&b"a{0}"[..]));
        let slot = slot_of(b"{locks}");
        assert_eq!(key_in_slots(&[slot..=slot], b"{locks}/").as_deref(), Some(&b"{locks}/"[..]));
        assert!(key_in_slots(&[0..=slot - 1, slot + 1..=16383], b"{locks}/").is_none());
    }

    #[test]
    fn sibling_key_shares_the_slot() {
        for (key, expected) in [
            ("orders/42", Some("{orders/42}:c")),
            ("a{b", Some("{a{b}:c")),
            ("{a}b", Some("{a}b:c")),
            ("a}b", None),
            ("{}a", None),
        ] {
            let sibling = sibling_key(key.as_bytes(), b":c");
            assert_eq!(sibling.as_deref(), expected.map(str::as_bytes), "{key}");
            assert!(sibling.is_none_or(|sibling| slot_of(&sibling) == slot_of(key.as_bytes())));
        }
    }
}
