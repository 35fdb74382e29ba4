//! Numbered slots: a request for any one of several exclusive locks.
//!
//! Each attempt targets one slot and is an ordinary exclusive acquire, so a slot can have a fencing
//! token, unlike a semaphore permit. Only a release by token uses all of the keys at once.

use super::{LockKind, Profile, Script, exclusive};
use crate::redlock::{quorum::Quorum, util::NodeSet};

/// The largest number of slots. A waiter joins the queue of each.
pub const COUNT_MAX: u8 = 16;

pub(super) const PROFILE: Profile = Profile {
    release: Script::ReleaseAny,
    is_exclusive: false,
    has_many_keys: true,
    ..exclusive::PROFILE
};

/// A cursor that tracks which slot a `slots` request is trying and which are left. For other
/// kinds of request, it has no slots.
#[derive(Clone, Debug, Default)]
pub struct SlotCursor {
    count: u16,
    current: u16,
    /// The number of slots tried in the current pass through the list.
    tried: u16,
    /// One bit for each slot that the current pass has neither tried nor found taken.
    open: u16,
    /// For each slot, the nodes that are known not to grant it in the current pass.
    taken_on: Vec<NodeSet>,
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
        let count = usize::from(self.count);
        let random = random();
        let below_count = |number: usize| u16::try_from(number % count).unwrap_or(0);
        if !self.has_more() {
            // Only a stride that shares no factor with the count reaches every slot.
            let is_coprime =
                |it: &usize| (2..=count).all(|by| !it.is_multiple_of(by) || count % by > 0);
            let strides = (1..=count).filter(is_coprime);
            let stride = strides.clone().nth(random / count % strides.count()).unwrap_or(1);
            self.current = self.first.take().unwrap_or_else(|| below_count(random));
            self.stride = below_count(stride);
            self.tried = 0;
            self.open = u16::MAX >> (u16::from(COUNT_MAX) - self.count);
            self.taken_on.clear();
        }
        while !self.is_open(self.current.into()) {
            self.current = below_count(usize::from(self.current) + usize::from(self.stride));
        }
        self.open &= !(1 << self.current);
        self.tried += 1;
    }

    /// Returns `true` if the current pass may still try `slot`.
    pub fn is_open(&self, slot: usize) -> bool {
        self.open & (1 << slot) != 0
    }

    /// Returns `true` if the first slot of a pass was refused, and there is a choice of others.
    pub fn needs_survey(&self) -> bool {
        self.tried == 1 && self.open.count_ones() > 1
    }

    /// Records that `nodes` would not grant `slot`, which the pass skips if no quorum is left.
    pub fn record_taken(&mut self, slot: usize, nodes: NodeSet, quorum: Quorum) {
        self.taken_on.resize(self.count.into(), NodeSet::default());
        self.taken_on[slot] |= nodes;
        if self.taken_on[slot].count() > quorum.spare() {
            self.open &= !(1 << slot);
        }
    }

    /// Makes the next pass start at `slot`.
    pub fn start_at(&mut self, slot: usize) {
        self.first = slot.try_into().ok();
    }

    /// Moves to `slot` for a pass that tries no other slot.
    pub fn aim(&mut self, slot: usize) {
        self.current = u16::try_from(slot).unwrap_or(0);
        self.open = 0;
    }

    pub fn count(&self) -> u16 {
        self.count
    }

    /// Returns the index of the current slot, or `None` if the request is not for slots.
    pub fn current(&self) -> Option<usize> {
        (self.count > 0).then_some(self.current.into())
    }

    /// Returns `true` if the current pass through the request's slots has some left to try.
    pub fn has_more(&self) -> bool {
        self.open != 0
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
