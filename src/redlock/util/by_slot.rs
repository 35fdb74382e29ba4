//! What belongs to an identity and is kept apart from its slab, by the identity's slot.

#[derive(Debug, Default)]
pub(crate) struct BySlot<T>(Vec<T>);

impl<T: Default> BySlot<T> {
    /// What is there, or the default of it.
    pub(crate) fn at(&mut self, slot: u32) -> &mut T {
        let slot = usize::try_from(slot).unwrap_or(usize::MAX);
        if slot >= self.0.len() {
            self.0.resize_with(slot + 1, T::default);
        }
        &mut self.0[slot]
    }
}

impl<T> IntoIterator for BySlot<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
