//! The errors of the individual operations: connect, acquire, extend, release and close.

use std::{fmt, io};

use super::{attempt::Attempt, request::InvalidRequest};

/// The error returned when a lock cannot be acquired.
///
/// The nodes' votes determine why an attempt failed. If more than `N - quorum` nodes failed, the
/// error is [`NoQuorum`](Self::NoQuorum). If enough nodes worked but too few granted the lock, it
/// is [`Contended`](Self::Contended). If a quorum granted the lock too late, it is
/// [`Expired`](Self::Expired).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AcquireError {
    /// The locker is closed.
    Closed,
    /// Another holder has the resource on enough nodes to prevent a quorum.
    #[doc(alias("WouldBlock", "Busy"))]
    Contended(Box<Attempt>),
    /// The request's timeout or deadline passed. Contains the last completed attempt, if any.
    #[doc(alias("Timeout", "TimedOut"))]
    DeadlineExceeded(Option<Box<Attempt>>),
    /// A quorum granted the lock too late: no validity was left, or less than the requested
    /// [minimum](crate::LockRequest::min_validity).
    Expired(Box<Attempt>),
    /// The request is invalid. Nothing was sent.
    InvalidRequest(InvalidRequest),
    /// Too many nodes failed or did not reply, so no quorum was possible.
    NoQuorum(Box<Attempt>),
    /// The lock to be [adopted](crate::LockRequest::adopt) has expired or been released. Another
    /// client may hold it now, which [`Builder::status`](crate::Builder::status) can show.
    NotHeld(Box<Attempt>),
}

impl AcquireError {
    /// Returns the nodes' votes in the last attempt, or `None` if no attempt completed.
    pub fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Contended(attempt)
            | Self::Expired(attempt)
            | Self::NoQuorum(attempt)
            | Self::NotHeld(attempt) => Some(attempt),
            Self::DeadlineExceeded(attempt) => attempt.as_deref(),
            Self::Closed | Self::InvalidRequest(_) => None,
        }
    }

    /// Returns `true` if the request failed because the resource was already locked.
    ///
    /// This includes a timeout that expired while waiting for another holder.
    pub fn is_contended(&self) -> bool {
        match self {
            Self::Contended(_) => true,
            Self::DeadlineExceeded(Some(attempt)) => attempt.is_contended(),
            _ => false,
        }
    }
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Contended(attempt) => write!(f, "contended: {attempt}"),
            Self::DeadlineExceeded(None) => {
                f.write_str("deadline exceeded before an attempt was settled")
            }
            Self::DeadlineExceeded(Some(attempt)) => write!(
                f,
                "deadline exceeded after {} attempts; the last: {attempt}",
                attempt.number
            ),
            Self::Expired(attempt) => {
                write!(f, "expired: no validity left when a quorum had answered: {attempt}")
            }
            Self::InvalidRequest(invalid) => invalid.fmt(f),
            Self::NoQuorum(attempt) => write!(f, "no quorum: {attempt}"),
            Self::NotHeld(attempt) => write!(f, "no longer held by this token: {attempt}"),
        }
    }
}

impl std::error::Error for AcquireError {}

impl From<AcquireError> for io::Error {
    fn from(error: AcquireError) -> Self {
        let kind = match error {
            AcquireError::Closed => io::ErrorKind::BrokenPipe,
            AcquireError::Contended(_) => io::ErrorKind::WouldBlock,
            AcquireError::DeadlineExceeded(_) | AcquireError::Expired(_) => io::ErrorKind::TimedOut,
            AcquireError::InvalidRequest(_) => io::ErrorKind::InvalidInput,
            AcquireError::NoQuorum(_) => io::ErrorKind::NotConnected,
            AcquireError::NotHeld(_) => io::ErrorKind::NotFound,
        };
        Self::new(kind, error)
    }
}
