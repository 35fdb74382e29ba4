//! Errors in the arguments of a single request.

use std::{fmt, time::Duration};

/// An error in the arguments of a request, detected before anything is sent.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// The minimum time for which the resource should stay locked, as passed to
    /// [`at_least`](crate::LockGuard::at_least), exceeds 31 days.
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
    /// Neither the request nor the builder of its [`LocalLocker`](crate::LocalLocker) sets a TTL.
    /// Nothing extends such a lock, so only the caller knows how long it must last.
    NoTtl,
    /// The number of semaphore permits is not between 1 and 100.
    Permits(u32),
    /// The resource cannot be released separately, because it is not part of the lock or is the
    /// lock's only resource.
    NotOneOfSeveral,
    /// Shared (read) mode, or a downgrade to it, was requested for a lock that does not support it:
    /// a semaphore permit, a numbered slot, a multi-resource lock or a [leader
    /// election](crate::LockRequest::campaign).
    NotShared,
    /// The resource name ends like one of quorlock's own keys:
    ///
    /// - `:fencing-counter` or `:somebody-waits`
    /// - `:wait-queue`, `:wait-queue:tail` or `:wait-queue:released`
    /// - `:quorlock-hold:` and three hex digits, or `:quorlock-forced:` and eight
    /// - `quorlock:run`, `quorlock:backup` or `quorlock:slots`, if any node is a Sentinel service or a
    ///   cluster
    ///
    /// The forms with a hash tag that these keys have in a cluster are reserved too.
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
    /// The lock has more than 256 resources. Contains their number.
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
                "the minimum hold time {hold:?} exceeds the limit of 31 days"
            ),
            Self::EmptyResource => f.write_str("the resource name is empty"),
            Self::FencedPermit => f.write_str(
                "semaphore permits do not support fencing tokens; use a lock or slots",
            ),
            Self::NoTtl => f.write_str(
                "a LocalLocker needs a ttl, because nothing extends its locks; set one that outlasts the work on the request or the builder, or use a Locker",
            ),
            Self::NotOneOfSeveral => f.write_str(
                "cannot release this resource separately: it is not part of the lock, or is its only resource",
            ),
            Self::NotShared => {
                f.write_str("shared mode is not available for permits, slots, multi-resource locks or leader elections")
            }
            Self::Permits(permits) => write!(f, "{permits} permits are out of range (1 to 100)"),
            Self::Slots(slots) => write!(f, "{slots} slots are out of range (1 to 16)"),
            Self::TooManyResources(count) => {
                write!(f, "{count} resources are too many for one lock (at most 256)")
            }
            Self::KeepAlive(every) => {
                write!(
                    f,
                    "the keep-alive interval {every:?} must be above zero and shorter than the lock's validity; use a third of the ttl"
                )
            }
            Self::MinValidity(min) => {
                write!(f, "the minimum validity {min:?} exceeds the ttl minus the drift allowance; lower it or raise the ttl")
            }
            Self::ResourceReserved => f.write_str(
                "the resource name ends in a suffix of quorlock's own keys, such as \":wait-queue\" or \":fencing-counter\"; choose another name",
            ),
            Self::ResourceTooLong(len) => {
                write!(f, "the resource name is {len} bytes long (at most {RESOURCE_LEN_MAX})")
            }
            Self::SeveralGroups(groups) => write!(
                f,
                "the resources belong to different groups, {} and {}; one lock can only cover resources of one group",
                groups[0], groups[1]
            ),
            Self::Retry(reason) => write!(f, "retry: {reason}"),
            // Do not echo the input, which may be a real token with a typo.
            Self::Token => f.write_str("the token must be 40 lowercase hex digits"),
            Self::TtlAboveMax { ttl, max } => {
                write!(
                    f,
                    "ttl {ttl:?} exceeds ttl_max, which is {max:?}; shorten the ttl or raise ttl_max"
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
