//! A list of length-prefixed names in one byte buffer.
//!
//! A multi-resource lock uses this encoding to store its keys in the field in which other locks
//! store their single key.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;

/// Appends one name, the concatenation of `parts`, to the list `names`.
pub fn push(names: &mut Vec<u8>, parts: &[&[u8]]) {
    let len = parts.iter().map(|part| part.len()).sum::<usize>();
    let len = u32::try_from(len).expect("name length fits in a u32");
    names.extend_from_slice(&len.to_be_bytes());
    parts.iter().for_each(|part| names.extend_from_slice(part));
}

/// Iterates over the names in an encoded list, in the order in which they were pushed.
pub fn each(mut names: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    std::iter::from_fn(move || {
        let (len, rest) = names.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u32::from_be_bytes(*len).try_into().ok()?)?;
        names = rest;
        Some(name)
    })
}

/// Hashes a name, so that it can be remembered without an allocation.
///
/// Every lock pays for this, so the hash is fast and does not resist attacks. Use it only where a
/// collision cannot affect safety.
pub fn hash(name: &[u8]) -> u64 {
    FixedState::default().hash_one(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_any_bytes() {
        let mut names = Vec::new();
        for name in [&b"a"[..], b"", b"\0\0\0\x01b"] {
            push(&mut names, &[b"p/", name]);
        }
        assert!(each(&names).eq([&b"p/a"[..], b"p/", b"p/\0\0\0\x01b"]));
        assert_eq!(each(b"").next(), None);
    }
}
