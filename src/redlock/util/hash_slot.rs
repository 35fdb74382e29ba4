//! Where a key belongs in a cluster: one of 16384 slots, by the CRC16 of what stands in its first braces, and else of all
//! of it (redis.io, "Redis cluster specification").

use std::ops::RangeInclusive;

use smallvec::SmallVec;

pub const SLOTS: u16 = 1 << 14;

pub fn slot_of(key: &[u8]) -> u16 {
    crc16(tag(key).unwrap_or(key)) % SLOTS
}

/// The name of a key that stands beside this one, in its slot. There is none for a name with a closing brace that ends no
/// tag: whatever was put around it would end there.
pub fn beside(key: &[u8], suffix: &[u8]) -> Option<SmallVec<[u8; 128]>> {
    let is_plain = !key.contains(&b'}');
    let (open, close): (&[u8], &[u8]) = match tag(key) {
        Some(_) => (b"", b""),
        None if is_plain => (b"{", b"}"),
        None => return None,
    };
    Some([open, key, close, suffix].into_iter().flatten().copied().collect())
}

/// The name of a key that is called so as far as that goes, and is in one of these slots: with the first number in braces behind
/// it for which that is so. A master that gets and gives some slots most likely keeps that one, and all clients find the same.
pub fn name_in(slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    name_from(0, slots, name)
}

/// Like [`name_in`], but tries other numbers, so that the key most likely gets another slot.
pub fn alternate_name_in(slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    name_from(TRIES_MAX, slots, name)
}

fn name_from(first: u32, slots: &[RangeInclusive<u16>], name: &[u8]) -> Option<Box<[u8]>> {
    let is_there = |key: &[u8]| is_in(slots, key);
    if slots.is_empty() {
        return None;
    }
    if name.contains(&b'{') {
        // What is in those counts, if anything does.
        return is_there(name).then(|| name.into());
    }
    let mut numbers = (first..first + TRIES_MAX).map(|number| number.to_string());
    let number = numbers.find(|number| is_there(number.as_bytes()))?;
    Some([name, b"{", number.as_bytes(), b"}"].concat().into())
}

pub fn is_in(slots: &[RangeInclusive<u16>], key: &[u8]) -> bool {
    let slot = slot_of(key);
    slots.iter().any(|slots| slots.contains(&slot))
}

/// Returns `slots` with one slot removed.
pub fn without(slots: &[RangeInclusive<u16>], slot: u16) -> Vec<RangeInclusive<u16>> {
    let split = |range: &RangeInclusive<u16>| {
        let (start, end) = (*range.start(), *range.end() + 1);
        [start..end.min(slot), start.max(slot + 1)..end]
    };
    let parts = slots.iter().flat_map(split).filter(|part| !part.is_empty());
    parts.map(|part| part.start..=part.end - 1).collect()
}

/// Enough for a master with one slot alone, but for one in a thousand such.
const TRIES_MAX: u32 = 7 * 16384;

/// What stands in the first braces, if anything does.
fn tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|byte| *byte == b'{')?;
    let inner = &key[open + 1..];
    let len = inner.iter().position(|byte| *byte == b'}')?;
    Some(&inner[..len]).filter(|tag| !tag.is_empty())
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, byte| crc << 8 ^ TABLE[usize::from((crc >> 8) ^ u16::from(*byte))])
}

static TABLE: [u16; 256] = table();

const fn table() -> [u16; 256] {
    let mut table = [0; 256];
    let (mut index, mut start) = (0, 0_u16);
    while index < table.len() {
        let (mut crc, mut bit) = (start << 8, 0);
        while bit < 8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
            bit += 1;
        }
        table[index] = crc;
        index += 1;
        start += 1;
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `CLUSTER KEYSLOT` of Redis 7.0 has them, but for the first, which is the specification's.
    #[test]
    fn slots_are_the_servers() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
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
    fn a_name_is_found_for_any_slot() {
        for slot in [0, 5000, 16383] {
            let key = name_in(&[slot..=slot], b"locks/nobody").unwrap();
            assert!(key.starts_with(b"locks/nobody{") && slot_of(&key) == slot);
        }
        assert_eq!(name_in(&[0..=16383], b"a").as_deref(), Some(&b"a{0}"[..]));
        let slot = slot_of(b"{locks}");
        assert_eq!(name_in(&[slot..=slot], b"{locks}/").as_deref(), Some(&b"{locks}/"[..]));
        assert!(name_in(&[0..=slot - 1, slot + 1..=16383], b"{locks}/").is_none());
    }

    #[test]
    fn a_key_beside_another_is_in_its_slot() {
        for (key, expected) in [
            ("orders/42", Some("{orders/42}:c")),
            ("a{b", Some("{a{b}:c")),
            ("{a}b", Some("{a}b:c")),
            ("a}b", None),
            ("{}a", None),
        ] {
            let beside = beside(key.as_bytes(), b":c");
            assert_eq!(beside.as_deref(), expected.map(str::as_bytes), "{key}");
            assert!(beside.is_none_or(|beside| slot_of(&beside) == slot_of(key.as_bytes())));
        }
    }
}
