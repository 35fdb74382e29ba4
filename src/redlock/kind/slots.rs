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
    /// The distance from one slot of the current pass to the next.
    stride: u16,
    /// The slot at which the next pass starts, if one is known to be free.
    first: Option<u16>,
}

impl SlotCursor {
    /// Creates the cursor for a request of `kind` on `name`.
    pub fn new(kind: LockKind, name: &[u8]) -> Self {
        let count = if kind == LockKind::AnySlot { kind.split(name).count() } else { 0 };
        Self { count: count.try_into().unwrap_or(u16::MAX), ..Self::default() }
    }

    /// Moves to the slot for the next attempt.
    ///
    /// Each pass through the list has a random start and stride. With equal strides, two clients
    /// that have collided once would collide at every further slot.
    pub fn advance(&mut self, random: impl FnOnce() -> usize) {
        if self.count == 0 {
            return;
        }
        let (count, random) = (usize::from(self.count), random());
        let below_count = |number: usize| u16::try_from(number % count).unwrap_or(0);
        if self.tried == 0 || self.tried == self.count {
            // Only a stride that shares no factor with the count reaches every slot.
            let is_coprime = |it: &usize| (2..=count).all(|by| it % by > 0 || count % by > 0);
            let strides = (1..=count).filter(is_coprime);
            let stride = strides.clone().nth(random / count % strides.count()).unwrap_or(1);
            self.current = self.first.take().unwrap_or_else(|| below_count(random));
            (self.stride, self.tried) = (below_count(stride), 1);
        } else {
            self.current = below_count(usize::from(self.current) + usize::from(self.stride));
            self.tried += 1;
        }
    }

    /// Makes the next pass start at `slot`.
    pub fn start_at(&mut self, slot: usize) {
        self.first = slot.try_into().ok();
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
        for count in 1..=16 {
            let mut cursor = SlotCursor { count, ..SlotCursor::default() };
            let count = usize::from(count);
            for random in 0..count * count {
                let mut pass: Vec<_> = (1..=count)
                    .map(|tried| {
                        cursor.advance(|| random);
                        assert_eq!(cursor.has_more(), tried < count);
                        cursor.current().unwrap()
                    })
                    .collect();
                assert_eq!(pass[0], random % count);
                pass.sort_unstable();
                assert!(pass.into_iter().eq(0..count), "{count} slots, {random}");
            }
        }
        assert!(!SlotCursor::default().has_more());
    }
}
