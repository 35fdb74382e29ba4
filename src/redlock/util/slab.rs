//! Slots with identities.
//!
//! A freed slot is used again, with the buffers its value had grown, but under a new generation: an
//! identity that is kept too long (by a reply that comes late, say) finds nothing.

use std::{fmt, marker::PhantomData};

use super::ids::Id;

pub struct Slab<T, Tag = T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
    tag: PhantomData<fn() -> Tag>,
}

struct Slot<T> {
    generation: u32,
    /// That of the value's first identity.
    first: u32,
    used: bool,
    value: T,
}

impl<T: Default, Tag> Slab<T, Tag> {
    pub fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), tag: PhantomData }
    }

    /// A slot, with whatever its last user left in it.
    pub fn claim(&mut self) -> (Id<Tag>, &mut T) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, first: 0, used: false, value: T::default() });
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 locks at a time")
        });
        let slot = &mut self.slots[index_of(index)];
        slot.used = true;
        slot.first = slot.generation;
        (Id::new(index, slot.generation), &mut slot.value)
    }

    pub fn free(&mut self, id: Id<Tag>) {
        if self.get(id).is_some() {
            let slot = &mut self.slots[index_of(id.slot())];
            slot.generation = slot.generation.wrapping_add(1);
            slot.used = false;
            self.free.push(id.slot());
        }
    }

    /// Gives a value that is in use a new identity. The one that it had finds nothing from now on.
    pub fn renew(&mut self, id: Id<Tag>) -> Id<Tag> {
        if self.get(id).is_none() {
            return id;
        }
        let slot = &mut self.slots[index_of(id.slot())];
        slot.generation = slot.generation.wrapping_add(1);
        Id::new(id.slot(), slot.generation)
    }

    /// The identity that a value has now, by any that it has had.
    pub fn latest(&self, id: Id<Tag>) -> Option<Id<Tag>> {
        let slot = self.slots.get(index_of(id.slot())).filter(|slot| slot.used)?;
        let age = |generation: u32| generation.wrapping_sub(slot.first);
        (age(id.generation()) <= age(slot.generation)).then(|| Id::new(id.slot(), slot.generation))
    }

    pub fn get(&self, id: Id<Tag>) -> Option<&T> {
        let slot = self.slots.get(index_of(id.slot()))?;
        (slot.used && slot.generation == id.generation()).then_some(&slot.value)
    }

    pub fn get_mut(&mut self, id: Id<Tag>) -> Option<&mut T> {
        let slot = self.slots.get_mut(index_of(id.slot()))?;
        (slot.used && slot.generation == id.generation()).then_some(&mut slot.value)
    }

    /// Who uses the slot now.
    pub fn id_at(&self, index: u32) -> Option<Id<Tag>> {
        let slot = self.slots.get(index_of(index)).filter(|slot| slot.used)?;
        Some(Id::new(index, slot.generation))
    }

    /// The identities in use.
    pub fn ids(&self) -> impl Iterator<Item = Id<Tag>> {
        let used = (0..).zip(&self.slots).filter(|(_, slot)| slot.used);
        used.map(|(index, slot)| Id::new(index, slot.generation))
    }

    /// The values in use.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().filter(|slot| slot.used).map(|slot| &slot.value)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().filter(|slot| slot.used).map(|slot| &mut slot.value)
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
    fn an_identity_dies_with_its_use_of_the_slot() {
        let mut slab: Slab<Vec<u8>> = Slab::new();
        let (first, value) = slab.claim();
        value.extend(b"buffer");
        slab.free(first);
        assert_eq!(slab.get(first), None);
        let (second, value) = slab.claim();
        assert_eq!(value, b"buffer", "the slot keeps its buffer");
        assert_eq!(second.slot(), first.slot());
        assert_ne!(second, first);
        slab.free(first);
        assert!(slab.get(second).is_some(), "freeing twice frees nobody else");
        assert_eq!(slab.iter().count(), 1);
    }

    #[test]
    fn a_value_is_found_by_its_latest_identity_alone() {
        let mut slab: Slab<u8> = Slab::new();
        let (before, _) = slab.claim();
        slab.free(before);
        let (first, value) = slab.claim();
        *value = 7;
        let second = slab.renew(first);
        assert_eq!((slab.get(first), slab.get(second)), (None, Some(&7)));
        assert_eq!(slab.renew(first), first, "it is not its own any more");
        for (id, latest) in [(before, None), (first, Some(second)), (second, Some(second))] {
            assert_eq!(slab.latest(id), latest);
        }
        slab.free(second);
        assert_eq!(slab.latest(second), None);
    }
}
