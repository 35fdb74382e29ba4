//! Typed, generational IDs for the values in a slab.

use std::{cmp::Ordering, fmt, marker::PhantomData};

/// A slab index plus a generation, which distinguishes successive values in the same slot.
///
/// `Tag` keeps the IDs of different slabs apart, without a dependency on the stored type.
pub struct Id<Tag> {
    index: u32,
    generation: u32,
    tag: PhantomData<fn() -> Tag>,
}

/// Type tag for the ID of a lease.
#[derive(Debug)]
pub enum LeaseTag {}

/// Type tag for the ID of a pending lock request.
#[derive(Debug)]
pub enum RequestTag {}

/// Type tag for the ID of an inquiry.
#[derive(Debug)]
pub enum InquiryTag {}

pub type InquiryId = Id<InquiryTag>;
pub type LeaseId = Id<LeaseTag>;
pub type RequestId = Id<RequestTag>;

impl<Tag> Id<Tag> {
    pub(super) fn new(index: u32, generation: u32) -> Self {
        Self { index, generation, tag: PhantomData }
    }

    /// Returns the slot index, which is unique among the values currently in the slab.
    pub fn slot(self) -> u32 {
        self.index
    }

    pub(super) fn generation(self) -> u32 {
        self.generation
    }
}

// These traits are implemented by hand because deriving them would add bounds on `Tag`.
impl<Tag> Clone for Id<Tag> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Tag> Copy for Id<Tag> {}

impl<Tag> Eq for Id<Tag> {}

impl<Tag> PartialEq for Id<Tag> {
    fn eq(&self, other: &Self) -> bool {
        #[cfg(test)]
        COMPARISONS.set(COMPARISONS.get() + 1);
        (self.index, self.generation) == (other.index, other.generation)
    }
}

impl<Tag> Ord for Id<Tag> {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.index, self.generation).cmp(&(other.index, other.generation))
    }
}

impl<Tag> PartialOrd for Id<Tag> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<Tag> fmt::Debug for Id<Tag> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.generation)
    }
}

#[cfg(test)]
thread_local! {
    /// Number of ID comparisons on this thread. Tests use it to measure the cost of a search.
    pub static COMPARISONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
