
use std::fmt;

use super::attempt::Attempt;

/// The error returned when a release cannot be confirmed.
///
/// In every case, any remaining keys expire with their TTL.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The locker is closed.
    Closed,
    /// Too few nodes replied.
    NoQuorum(Box<Attempt>),
    /// Too few nodes still held the lock. It had already expired or been deleted.
    NotHeld(Box<Attempt>),
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::NoQuorum(attempt) => write!(f, "release not confirmed: {attempt}"),
            Self::NotHeld(attempt) => write!(f, "no longer held when released: {attempt}"),
        }
    }
}

impl std::error::Error for ReleaseError {}
