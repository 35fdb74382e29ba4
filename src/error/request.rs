//! Errors in the arguments of a single request.

use std::{fmt, time::Duration};

/// An error in the arguments of a request, detected before anything is sent.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// The minimum time for which the resource should stay locked, as passed to
    /// [`at_least`](crate::LockGuard::at_least), exceeds 24 h or
    /// [`Builder::ttl_max`](crate::Builder::ttl_max).
    AtLeast(Duration),
    /// The resource name or the list of resources is empty.
    EmptyResource,
    /// Fencing was requested for a semaphore permit. Permits have no fencing tokens, because none
    /// of several concurrent holders is the latest.
    FencedPermit,
    /// The keep-alive interval is zero or is not shorter than the lock's validity.
    KeepAlive(Duration),
    /// The requested [minimum validity](crate::LockRequest::min_validity) can never be met, because
    /// it exceeds the TTL minus the drift allowance.
    MinValidity(Duration),
    /// The number of semaphore permits is not between 1 and 100.
    Permits(u32),
    /// The resource cannot be released separately, because it is not part of the lock or is the
    /// lock's only resource.
    NotOneOfSeveral,
    /// Shared (read) mode, or a downgrade to it, was requested for a lock that does not support it:
    /// a semaphore permit, a numbered slot, a multi-resource lock or a [leader
    /// election](crate::LockRequest::campaign).
    NotShared,
    /// The resource name ends in a suffix that quorlock uses for its own keys. `:fencing-counter`
    /// and `:somebody-waits` are always reserved. `quorlock:run` is reserved if any node is a
    /// Sentinel service or a cluster.
    ResourceReserved,
    /// The resource name is longer than 4 KiB. Contains its length in bytes.
    ResourceTooLong(usize),
    /// The retry delays are out of range. Contains a description of the problem.
    Retry(String),
    /// The resources belong to different groups of a [`ShardedLocker`](crate::ShardedLocker).
    /// Contains the names of two of the groups.
    SeveralGroups(Box<[Box<str>; 2]>),
    /// The count of numbered locks passed to [`slots`](crate::Locker::slots) is not between 1 and
    /// 16.
    Slots(u32),
    /// The text is not a valid [`Token`](crate::Token), which consists of 40 lowercase hex digits.
    Token,
    /// The lock has more than 16 resources. Contains their number.
    TooManyResources(usize),
    /// The TTL is not between 10 ms and 24 h, or does not exceed the drift allowance.
    Ttl(Duration),
    /// The TTL exceeds [`Builder::ttl_max`](crate::Builder::ttl_max).
    TtlAboveMax {
        /// The requested TTL.
        ttl: Duration,
        /// The configured maximum.
        max: Duration,
    },
}

impl fmt::Display for InvalidRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtLeast(hold) => write!(
                f,
                "a lock cannot stay for {hold:?}: none may live for longer than 24 h, or than ttl_max"
            ),
            Self::EmptyResource => f.write_str("the resource is empty: a name has a byte at least"),
            Self::FencedPermit => f.write_str(
                "a permit has no fencing token, as several have one at a time: a lock has",
            ),
            Self::NotOneOfSeveral => f.write_str(
                "the lock is not on this resource and others: a lock on one is released as a whole",
            ),
            Self::NotShared => {
                f.write_str("a permit, a lock on several resources, and a campaign's lead cannot be shared")
            }
            Self::Permits(permits) => write!(f, "{permits} permits are out of range (1 to 100)"),
            Self::Slots(slots) => write!(f, "{slots} slots are out of range (1 to 16)"),
            Self::TooManyResources(count) => {
                write!(f, "{count} resources are too many for one lock (at most 16)")
            }
            Self::KeepAlive(every) => {
                write!(
                    f,
                    "a keep-alive every {every:?} does not come before the validity is over: a third of the ttl does"
                )
            }
            Self::MinValidity(min) => {
                write!(f, "a validity of {min:?} is more than the ttl leaves beside the drift")
            }
            Self::ResourceReserved => f.write_str(
                "the resource ends in \":fencing-counter\", \":somebody-waits\" or \"quorlock:run\", as keys beside locks do",
            ),
            Self::ResourceTooLong(len) => {
                write!(f, "the resource is {len} bytes long (at most {RESOURCE_LEN_MAX})")
            }
            Self::SeveralGroups(groups) => write!(
                f,
                "the resources belong to several groups, {} and {}: a lock can be on those of one group alone",
                groups[0], groups[1]
            ),
            Self::Retry(reason) => write!(f, "retry: {reason}"),
            // Do not echo the input, which may be a real token with a typo.
            Self::Token => f.write_str("the token is not 40 hex digits, as 0 to 9 and a to f"),
            Self::TtlAboveMax { ttl, max } => {
                write!(
                    f,
                    "ttl {ttl:?} is longer than the longest that is allowed, {max:?} (ttl_max)"
                )
            }
            Self::Ttl(ttl) => write!(
                f,
                "ttl {ttl:?} is out of range (10 ms to 24 h, and more than the drift allowance)"
            ),
        }
    }
}

impl std::error::Error for InvalidRequest {}

/// Maximum length of a resource name in bytes. A key of this length still fits in a few packets.
pub(crate) const RESOURCE_LEN_MAX: usize = 4096;
