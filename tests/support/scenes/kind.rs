//! The lock kinds: the request that waits, and the one that blocks it.

use quorlock::{Fencing, LockRequest, Locker};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Plain,
    Fenced,
    FencedInOneTrip,
    /// A reader behind a writer.
    Read,
    /// A writer behind a reader.
    Write,
    Permit,
    Slot,
    /// `lock_all` of a free resource and a busy one.
    MultiResource,
}

/// The permits or slots of a name. One stays taken, and the scene plays on the other.
pub(crate) const PLACES: u32 = 2;

impl Kind {
    pub(crate) const ALL: [Self; 8] = [
        Self::Plain,
        Self::Fenced,
        Self::FencedInOneTrip,
        Self::Read,
        Self::Write,
        Self::Permit,
        Self::Slot,
        Self::MultiResource,
    ];

    /// Returns the request that waits.
    pub(crate) fn request<'a>(self, locker: &Locker, name: &'a str) -> LockRequest<'a, Locker> {
        match self {
            Self::Plain | Self::Write => locker.lock(name),
            Self::Fenced => locker.lock(name).fencing(Fencing::Confirmed),
            Self::FencedInOneTrip => locker.lock(name).fencing(Fencing::OneRoundTrip),
            Self::Read => locker.lock(name).shared(),
            Self::Permit => locker.semaphore(name, PLACES),
            Self::Slot => locker.slots(name, PLACES),
            Self::MultiResource => locker.lock_all([format!("{name}/free"), name.to_owned()]),
        }
    }

    /// Returns the request of a holder for which [`request`](Self::request) must wait.
    pub(crate) fn blocker<'a>(self, locker: &Locker, name: &'a str) -> LockRequest<'a, Locker> {
        match self {
            Self::Read | Self::MultiResource => locker.lock(name),
            Self::Write => locker.lock(name).shared(),
            _ => self.request(locker, name),
        }
    }

    /// Returns `true` if the lock has a second place, which must be taken too.
    pub(crate) fn is_pool(self) -> bool {
        matches!(self, Self::Permit | Self::Slot)
    }
}
