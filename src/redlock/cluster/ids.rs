//! Servers and commands by number.

use crate::types::time::Time;

/// A server, by its place among those that are known.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ServerId(pub(super) u16);

impl ServerId {
    /// Nobody.
    pub(super) const NONE: Self = Self(u16::MAX);

    pub fn at(index: usize) -> Option<Self> {
        u16::try_from(index).ok().map(Self)
    }

    pub fn index(self) -> usize {
        self.0.into()
    }
}

/// A command, by its place in the session's stream.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Number(pub(super) u64);

/// Who has said something, and since when it is so at the least.
#[derive(Clone, Copy, Debug)]
pub(super) struct Word {
    pub(super) by: ServerId,
    pub(super) asked_at: Time,
}
