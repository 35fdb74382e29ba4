//! Identifiers for the servers and commands of a cluster router.

use crate::types::Time;

/// The index of a server in the list of known servers of one Redis Cluster.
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

/// The sequence number of a command among all those submitted for one Redis Cluster, whichever
/// server it goes to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct CommandNumber(pub(super) u64);

/// Records which server reported that another server is a master, and when. The report is a slot
/// map or a redirection.
///
/// A server's own claim is not enough, because a replaced master may not know that it was replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Witness {
    /// The server that sent the slot map or redirection.
    pub(super) by: ServerId,
    /// When this client sent the command that the slot map or redirection answered. The information
    /// in the answer is no older than this.
    pub(super) requested_at: Time,
}
