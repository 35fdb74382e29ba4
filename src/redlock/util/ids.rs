//! Identities that are never mistaken for one another.

use std::{fmt, marker::PhantomData};

/// Names one use of a slot, by whatever `Tag` says: who holds an identity need not know what it stands for.
pub struct Id<Tag> {
    index: u32,
    generation: u32,
    tag: PhantomData<fn() -> Tag>,
}

/// Of a lease: one token's life on the nodes.
#[derive(Debug)]
pub enum LeaseTag {}

/// Of a request that is under way.
#[derive(Debug)]
pub enum RequestTag {}

pub type LeaseId = Id<LeaseTag>;
pub type RequestId = Id<RequestTag>;

impl<Tag> Id<Tag> {
    pub(super) fn new(index: u32, generation: u32) -> Self {
        Self { index, generation, tag: PhantomData }
    }

    /// Where the slot stands: unique among the values now in the slab.
    pub fn slot(self) -> u32 {
        self.index
    }

    pub(super) fn generation(self) -> u32 {
        self.generation
    }
}

// Derives would ask the same of `Tag`.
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

impl<Tag> fmt::Debug for Id<Tag> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.generation)
    }
}

#[cfg(test)]
thread_local! {
    /// How often identities were compared: what a search costs.
    pub static COMPARISONS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
