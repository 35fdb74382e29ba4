
use std::{fmt, time::Duration};

use super::{attempt::Attempt, lost::LostReason, request::InvalidRequest};

/// The error returned when a lock cannot be extended.
///
/// A failed extension never releases the lock.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ExtendError {
    /// The locker is closed.
    Closed,
    /// The lock's validity ended before or during the extension.
    Expired,
    /// The request is invalid. Nothing was sent.
    InvalidRequest(InvalidRequest),
    /// A quorum of nodes reported that it does not hold the lock. The lock is lost, regardless of
    /// its remaining validity.
    Lost(Box<Attempt>),
    /// Too few nodes replied. The lock remains valid for `validity`, and you can retry within that
    /// time.
    NoQuorum {
        /// The nodes' votes.
        attempt: Box<Attempt>,
        /// The lock's remaining validity when the extension failed.
        validity: Duration,
    },
}

impl ExtendError {
    /// Returns the nodes' votes if the error is [`Lost`](Self::Lost) or
    /// [`NoQuorum`](Self::NoQuorum).
    pub fn attempt(&self) -> Option<&Attempt> {
        match self {
            Self::Lost(attempt) | Self::NoQuorum { attempt, .. } => Some(attempt),
            Self::Closed | Self::Expired | Self::InvalidRequest(_) => None,
        }
    }

    /// Returns the reason for the loss if this error means that the lock has expired or was denied
    /// by the nodes.
    // @rename lost_reason
    pub(crate) fn loss(&self) -> Option<LostReason> {
        match self {
            Self::Expired => Some(LostReason::Expired),
            Self::Lost(_) => Some(LostReason::Refused),
            Self::Closed | Self::InvalidRequest(_) | Self::NoQuorum { .. } => None,
        }
    }
}

impl fmt::Display for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("the locker is closed"),
            Self::Expired => f.write_str("expired: the lock's validity is over"),
            Self::InvalidRequest(invalid) => invalid.fmt(f),
            Self::Lost(attempt) => write!(f, "lost: not ours on a quorum of nodes: {attempt}"),
            Self::NoQuorum { attempt, validity } => {
                write!(f, "no quorum, still valid for {validity:.1?}: {attempt}")
            }
        }
    }
}

impl std::error::Error for ExtendError {}
