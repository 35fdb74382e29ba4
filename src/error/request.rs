//! The mistakes that a single request can have.

use std::{fmt, time::Duration};

/// A request's mistake, decided by the request alone and before any I/O.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// Others were to be kept from a lock for longer than locks may live: 24 h, or
    /// [`Builder::ttl_max`](crate::Builder::ttl_max).
    AtLeast(Duration),
    /// The resource was empty.
    EmptyResource,
    /// A permit was to have a fencing token. Several have one at a time, so that none is the latest.
    FencedPermit,
    /// The step of a keep-alive was zero, or not shorter than the validity.
    KeepAlive(Duration),
    /// More validity was asked for than the ttl leaves.
    MinValidity(Duration),
    /// There were no permits, or more than 100.
    Permits(u32),
    /// One resource was to be given up of a lock that is not on several, or not on that.
    NotOneOfSeveral,
    /// A permit, a lock on several resources, or the lead of a [campaign](crate::LockRequest::campaign) was to be shared.
    NotShared,
    /// The resource ends in a suffix that quorlock uses for its own keys: `:fencing-counter`,
    /// `:somebody-waits` or, if any node is a Sentinel service or a cluster, `quorlock:run`.
    ResourceReserved,
    /// The resource was longer than 4 KiB; gives its length in bytes.
    ResourceTooLong(usize),
    /// The pauses between attempts were out of range; says how.
    Retry(String),
    /// The resources of one lock belonged to several groups of a [`ShardedLocker`](crate::ShardedLocker); names two of them.
    SeveralGroups(Box<[Box<str>; 2]>),
    /// There were no slots, or more than 16.
    Slots(u32),
    /// A token was not the 40 hex digits, in small letters, that a [`Token`](crate::Token) is written as.
    Token,
    /// A lock was to be on more than 16 resources; gives how many.
    TooManyResources(usize),
    /// The ttl was not within 10 ms and 24 h, or not longer than the drift allowance.
    Ttl(Duration),
    /// The ttl was longer than [`Builder::ttl_max`](crate::Builder::ttl_max) allows.
    TtlAboveMax {
        /// What was asked for.
        ttl: Duration,
        /// What is allowed.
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
            // It may be one but for a typing error, and is not repeated.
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

/// The longest resource, in bytes. Keys this long still fit one packet or two.
pub(crate) const RESOURCE_LEN_MAX: usize = 4096;
