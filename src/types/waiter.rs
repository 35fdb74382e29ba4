//! An entry in a lock's wait queue, as reported by status queries.

use std::time::Duration;

#[cfg(feature = "serde")]
use super::serialize;

/// A request in a lock's [wait queue](crate::Builder::wait_queue). Returned by
/// [`NodeStatus::waiters`](crate::NodeStatus::waiters).
#[derive(Clone, Debug, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Waiter {
    /// The 40 digits that identify the request on all nodes. Lower tickets are served first.
    ///
    /// A ticket is not a lock token and cannot release a lock.
    pub ticket: Box<str>,
    /// The kind of access that the waiter has requested.
    pub mode: WaitMode,
    /// The [label](crate::Builder::label) of the waiter's locker. See
    /// [`Holder::label`](crate::Holder::label).
    pub label: Option<Box<str>>,
    /// The time since the request began to wait, by the node's clock. The local clock is used if
    /// the node rejects `TIME`.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "waited_secs", serialize_with = "serialize::secs")
    )]
    pub waited: Duration,
}

/// The kind of access that a [`Waiter`] has requested.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum WaitMode {
    /// An exclusive lock. This includes slots and multi-resource locks.
    Exclusive,
    /// A [shared](crate::LockRequest::shared) lock.
    Shared,
    /// A permit of a [semaphore](crate::Locker::semaphore).
    Permit,
}
