//! A side table that stores extra data for the entries of a slab.

/// A vector that is indexed by slab slot and grows on demand.
#[derive(Debug, Default)]
pub(crate) struct BySlot<T>(Vec<T>);

impl<T: Default> BySlot<T> {
    /// Returns the value for `slot`. Missing slots are first filled with default values.
    pub(crate) fn at(&mut self, slot: u32) -> &mut T {
        let slot = usize::try_from(slot).unwrap_or(usize::MAX);
        if slot >= self.0.len() {
            self.0.resize_with(slot + 1, T::default);
        }
        &mut self.0[slot]
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [T] {
        &mut self.0
    }

    /// Returns the value for `slot`, unless the table has not grown that far.
    pub(crate) fn get(&self, slot: u32) -> Option<&T> {
        self.0.get(usize::try_from(slot).ok()?)
    }

    /// Returns the value for `slot`, unless the table has not grown that far.
    pub(crate) fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        self.0.get_mut(usize::try_from(slot).ok()?)
    }
}

impl<T> IntoIterator for BySlot<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
