//! Numbered slots: a request for any one of several exclusive locks.
//!
//! Each attempt targets one slot and is an ordinary exclusive acquire, so a slot can have a fencing
//! token, unlike a semaphore permit. Only a release by token uses all of the keys at once.

use super::{LockKind, Profile, Script, exclusive};

pub(super) const PROFILE: Profile = Profile {
    release: Script::ReleaseAny,
    is_exclusive: false,
    has_many_keys: true,
    reserves_tokens: false,
    ..exclusive::PROFILE
};

/// A cursor that tracks which slot a `slots` request is trying and how many it has tried. For other
/// kinds of request, it has no slots.
#[derive(Clone, Copy, Debug, Default)]
pub struct SlotCursor {
    count: u16,
    current: u16,
    /// The number of slots tried in the current pass through the list.
    tried: u16,
}

impl SlotCursor {
    /// Creates the cursor for a request of `kind` on `name`.
    pub fn new(kind: LockKind, name: &[u8]) -> Self {
        let count = if kind == LockKind::AnySlot { kind.split(name).count() } else { 0 };
        Self { count: count.try_into().unwrap_or(u16::MAX), current: 0, tried: 0 }
    }

    /// Moves to the slot for the next attempt.
    ///
    /// Each pass through the list starts at a random slot, so that clients that arrive together are
    /// less likely to collide.
    pub fn advance(&mut self, random: impl FnOnce() -> usize) {
        if self.count > 0 {
            let (start, is_new_pass) = (random(), self.tried == 0 || self.tried == self.count);
            let next = if is_new_pass { start } else { usize::from(self.current) + 1 };
            self.current = u16::try_from(next % usize::from(self.count)).unwrap_or(0);
            self.tried = if is_new_pass { 1 } else { self.tried + 1 };
        }
    }

    /// Moves to `slot` for a pass that tries no other slot.
    pub fn aim(&mut self, slot: usize) {
        (self.current, self.tried) = (u16::try_from(slot).unwrap_or(0), self.count);
    }

    /// Returns the index of the current slot, or `None` if the request is not for slots.
    pub fn current(&self) -> Option<usize> {
        (self.count > 0).then_some(self.current.into())
    }

    /// Returns `true` if the current pass through the request's slots has some left to try.
    pub fn has_more(&self) -> bool {
        self.tried < self.count
    }
}

/// Returns the kind and name of the lock that one attempt tries to acquire.
///
/// If `slot` is `Some(i)`, `name` is an encoded list of lock names, and the result is the exclusive
/// lock at index `i`. If `slot` is `None`, `kind` and `name` are returned unchanged.
pub fn select(kind: LockKind, name: &[u8], slot: Option<usize>) -> (LockKind, &[u8]) {
    match slot {
        Some(slot) => {
            (LockKind::Exclusive, LockKind::AnySlot.split(name).nth(slot).unwrap_or(name))
        }
        None => (kind, name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pass_tries_all_slots_from_a_random_start() {
        let mut cursor = SlotCursor { count: 3, ..SlotCursor::default() };
        let mut pass = |start| {
            [(); 3].map(|()| {
                cursor.advance(|| start);
                (cursor.current().unwrap(), cursor.has_more())
            })
        };
        assert_eq!(pass(5), [(2, true), (0, true), (1, false)]);
        assert_eq!(pass(0), [(0, true), (1, true), (2, false)]);
        assert!(!SlotCursor::default().has_more());
    }
}
