
use std::{error::Error, fmt};

/// The reason why a lock is no longer held. Reported by a [`LostSignal`](crate::LostSignal).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum LostReason {
    /// The locker was closed, or its event loop failed.
    Closed,
    /// The lock's validity ended.
    Expired,
    /// A quorum of nodes reported that it does not hold the lock.
    Refused,
    /// The holder released or detached the lock.
    Released,
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the locker is closed",
            Self::Expired => "its validity is over",
            Self::Refused => "a quorum of nodes does not hold it",
            Self::Released => "it was released",
        })
    }
}

impl Error for LostReason {}
