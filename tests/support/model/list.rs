//! The holder list that `lua/parts/list.lua` stores in the key of a shared lock or semaphore.
//!
//! The value is a heading followed by one `KIND END SINCE TOKEN LABEL` line per entry. The kind is
//! `w` for the wait queue's reservation.

/// Returns the number of holders in `value`, including expired ones.
pub fn holders(value: &[u8]) -> usize {
    entries(value).filter(|entry| !entry.starts_with(b"w ")).count()
}

/// Returns `true` if `value` is a list without holders.
pub fn has_only_reservations(value: &[u8]) -> bool {
    entries(value).next().is_some() && holders(value) == 0
}

fn entries(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| *byte == b'\n').skip(1)
}
