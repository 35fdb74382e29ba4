
use std::fmt;

/// The error returned when a locker does not close cleanly.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum CloseError {
    /// The locker was already closed, or its event loop has failed.
    Closed,
    /// Some releases were not confirmed by every node in time. Any remaining keys expire with their
    /// TTL.
    Unconfirmed {
        /// The number of locks with an unconfirmed release.
        releases: usize,
    },
}

impl fmt::Display for CloseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Unconfirmed { releases } => write!(f, "{releases} releases are not confirmed"),
        }
    }
}

impl std::error::Error for CloseError {}
