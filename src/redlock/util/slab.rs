//! A slab with generational IDs.
//!
//! A freed slot keeps its value, so that the next user can reuse the value's buffers. The slot's
//! generation changes, so a stale ID, such as one attached to a late reply, no longer finds a
//! value. Code that can meet a stale ID calls `get`. All other code indexes the slab, which panics
//! on one.

use std::{
    fmt,
    marker::PhantomData,
    ops::{Index, IndexMut},
};

use super::ids::Id;

/// A pool of reusable values that are addressed by [`Id`].
pub struct Slab<T, Tag = T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
    reserved: usize,
    tag: PhantomData<fn() -> Tag>,
}

#[derive(Default)]
struct Slot<T> {
    generation: u32,
    /// The slot's generation when its current value was allocated, before [`Slab::renew`] gave the
    /// value any new ID.
    first_generation: u32,
    state: State,
    value: T,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Free,
    /// The slot's ID is in use, but has no value.
    Reserved,
    Occupied,
}

impl<T: Default, Tag> Slab<T, Tag> {
    pub fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), reserved: 0, tag: PhantomData }
    }

    /// Allocates a slot and returns its ID and value. A reused slot still contains its previous
    /// value, which the caller must reset.
    #[inline]
    pub fn allocate(&mut self) -> (Id<Tag>, &mut T) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 locks at a time")
        });
        let slot = &mut self.slots[index_of(index)];
        slot.state = State::Occupied;
        slot.first_generation = slot.generation;
        (Id::new(index, slot.generation), &mut slot.value)
    }

    /// Allocates an ID without a value, for an item that is stored elsewhere.
    pub fn reserve(&mut self) -> Id<Tag> {
        let (id, _) = self.allocate();
        self.slots[index_of(id.slot())].state = State::Reserved;
        self.reserved += 1;
        id
    }

    /// Gives the reserved `id` a value, which the caller must reset.
    pub fn occupy(&mut self, id: Id<Tag>) {
        assert!(self.is_reserved(id), "the ID is reserved");
        self.slots[index_of(id.slot())].state = State::Occupied;
        self.reserved -= 1;
    }

    /// Returns `true` if `id` is in use, but has no value.
    pub fn is_reserved(&self, id: Id<Tag>) -> bool {
        self.slots
            .get(index_of(id.slot()))
            .is_some_and(|slot| slot.state == State::Reserved && slot.generation == id.generation())
    }

    /// Frees the slot of `id` without dropping its value. Does nothing if `id` is stale.
    pub fn free(&mut self, id: Id<Tag>) {
        let slot = &mut self.slots[index_of(id.slot())];
        if slot.generation == id.generation() {
            self.reserved -= usize::from(slot.state == State::Reserved);
            slot.generation = slot.generation.wrapping_add(1);
            slot.state = State::Free;
            self.free.push(id.slot());
        }
    }

    /// Gives the value of `id` a new ID, and makes the old one stale.
    pub fn renew(&mut self, id: Id<Tag>) -> Id<Tag> {
        assert!(self.get(id).is_some(), "the ID is current");
        let slot = &mut self.slots[index_of(id.slot())];
        slot.generation = slot.generation.wrapping_add(1);
        Id::new(id.slot(), slot.generation)
    }

    /// Returns the current ID of the value that `id` refers to, or `None` if that value was freed.
    /// `id` may be an old ID of the value, which `renew` has since replaced.
    pub fn latest(&self, id: Id<Tag>) -> Option<Id<Tag>> {
        let slot =
            self.slots.get(index_of(id.slot())).filter(|slot| slot.state == State::Occupied)?;
        let age = |generation: u32| generation.wrapping_sub(slot.first_generation);
        (age(id.generation()) <= age(slot.generation)).then(|| Id::new(id.slot(), slot.generation))
    }

    /// Returns the number of slots, including the free ones.
    pub(crate) fn slots(&self) -> usize {
        self.slots.len()
    }

    /// Returns the number of values.
    pub(crate) fn used(&self) -> usize {
        self.slots.len() - self.free.len() - self.reserved
    }

    pub fn get(&self, id: Id<Tag>) -> Option<&T> {
        let slot = self.slots.get(index_of(id.slot()))?;
        (slot.state == State::Occupied && slot.generation == id.generation()).then_some(&slot.value)
    }

    pub fn get_mut(&mut self, id: Id<Tag>) -> Option<&mut T> {
        let slot = self.slots.get_mut(index_of(id.slot()))?;
        (slot.state == State::Occupied && slot.generation == id.generation())
            .then_some(&mut slot.value)
    }

    /// Returns the value of `id` for changing, and the different value of `other` for reading.
    pub fn pair(&mut self, id: Id<Tag>, other: Id<Tag>) -> (&mut T, &T) {
        assert!(self.get(id).is_some() && self.get(other).is_some(), "both IDs are current");
        let indices = [id.slot(), other.slot()].map(index_of);
        let [slot, other] = self.slots.get_disjoint_mut(indices).expect("the IDs differ");
        (&mut slot.value, &other.value)
    }

    /// Returns the ID that uses slot `index`, or `None` if the slot is free.
    pub fn id_at(&self, index: u32) -> Option<Id<Tag>> {
        let slot = self.slots.get(index_of(index)).filter(|slot| slot.state != State::Free)?;
        Some(Id::new(index, slot.generation))
    }

    /// Iterates over the IDs of all occupied slots.
    pub fn ids(&self) -> impl Iterator<Item = Id<Tag>> {
        let used = (0..).zip(&self.slots).filter(|(_, slot)| slot.state == State::Occupied);
        used.map(|(index, slot)| Id::new(index, slot.generation))
    }

    /// Iterates over the values in all occupied slots.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().filter(|slot| slot.state == State::Occupied).map(|slot| &slot.value)
    }

    /// Iterates mutably over the values in all occupied slots.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots
            .iter_mut()
            .filter(|slot| slot.state == State::Occupied)
            .map(|slot| &mut slot.value)
    }
}

impl<T: Default, Tag> Index<Id<Tag>> for Slab<T, Tag> {
    type Output = T;

    #[track_caller]
    fn index(&self, id: Id<Tag>) -> &T {
        self.get(id).expect("the ID is current")
    }
}

impl<T: Default, Tag> IndexMut<Id<Tag>> for Slab<T, Tag> {
    #[track_caller]
    fn index_mut(&mut self, id: Id<Tag>) -> &mut T {
        self.get_mut(id).expect("the ID is current")
    }
}

impl<T: Default, Tag> Default for Slab<T, Tag> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T, Tag> fmt::Debug for Slab<T, Tag> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slab of {}", self.slots.len() - self.free.len())
    }
}

fn index_of(index: u32) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_stale_after_its_slot_is_freed() {
        let mut slab: Slab<Vec<u8>> = Slab::new();
        let (first, value) = slab.allocate();
        value.extend(b"buffer");
        slab.free(first);
        assert_eq!(slab.get(first), None);
        let (second, value) = slab.allocate();
        assert_eq!(value, b"buffer", "the slot keeps its buffer");
        assert_eq!(second.slot(), first.slot());
        assert_ne!(second, first);
        slab.free(first);
        assert!(slab.get(second).is_some(), "a stale ID must not free the new value");
        assert_eq!(slab.ids().count(), 1);
    }

    #[test]
    fn reserved_id_has_no_value_until_it_is_occupied() {
        let mut slab: Slab<u8> = Slab::new();
        let first = slab.reserve();
        let second = slab.reserve();
        assert_eq!((slab.get(first), slab.used(), slab.ids().count()), (None, 0, 0));
        assert_eq!(slab.id_at(first.slot()), Some(first));
        slab.occupy(first);
        slab.free(second);
        assert_eq!((slab.get(first), slab.used()), (Some(&0), 1));
        assert!(!slab.is_reserved(first) && !slab.is_reserved(second));
    }

    #[test]
    fn renew_invalidates_the_old_id() {
        let mut slab: Slab<u8> = Slab::new();
        let (before, _) = slab.allocate();
        slab.free(before);
        let (first, value) = slab.allocate();
        *value = 7;
        let second = slab.renew(first);
        assert_eq!((slab.get(first), slab.get(second)), (None, Some(&7)));
        for (id, latest) in [(before, None), (first, Some(second)), (second, Some(second))] {
            assert_eq!(slab.latest(id), latest);
        }
        slab.free(second);
        assert_eq!(slab.latest(second), None);
    }
}
