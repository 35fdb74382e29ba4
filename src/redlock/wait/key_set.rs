//! A selection among the keys of one request.

use smallvec::SmallVec;

/// Some indices into a request's keys, in ascending order.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct KeySet(SmallVec<u8, 16>);

impl KeySet {
    pub(super) fn one(index: usize) -> Self {
        Self::from_iter([index])
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, index: usize) -> bool {
        self.position(index).is_some()
    }

    /// Returns the number of indices before `index`, if the set contains it.
    pub(super) fn position(&self, index: usize) -> Option<usize> {
        self.0.binary_search(&u8::try_from(index).ok()?).ok()
    }

    pub(super) fn last(&self) -> Option<usize> {
        self.0.last().copied().map(usize::from)
    }

    /// Iterates over a copy of the indices.
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> + use<> {
        self.0.clone().into_iter().map(usize::from)
    }
}

impl FromIterator<usize> for KeySet {
    fn from_iter<I: IntoIterator<Item = usize>>(indices: I) -> Self {
        let narrow = |index| u8::try_from(index).expect("a request has at most 256 keys");
        let mut set = Self(indices.into_iter().map(narrow).collect());
        set.0.sort_unstable();
        set.0.dedup();
        set
    }
}
