//! Identifiers for the servers and commands of a cluster router.

use crate::types::Time;

/// The index of a server among those that the router knows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ServerId(pub(super) u16);

impl ServerId {
    /// A placeholder that identifies no server.
    pub(super) const NONE: Self = Self(u16::MAX);

    /// Returns the ID for `index`, or `None` if the index is too large.
    pub fn at(index: usize) -> Option<Self> {
        u16::try_from(index).ok().map(Self)
    }

    pub fn index(self) -> usize {
        self.0.into()
    }
}

/// The sequence number of a command among those written to the cluster router.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct CommandNumber(pub(super) u64);

/// The origin of a slot map or redirection that names some server as a master. The router needs
/// such reports from other servers, because a replaced master may not know that it was replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Witness {
    /// The server that made the report.
    pub(super) by: ServerId,
    /// When the request that produced the report was sent. The report is no older than this.
    pub(super) requested_at: Time,
}
