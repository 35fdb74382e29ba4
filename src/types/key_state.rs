//! The contents of a resource's key on one node. `Debug` and `serde` never show a whole token.

use std::{fmt, time::Duration};

#[cfg(feature = "serde")]
use super::serialize;
use crate::error::NodeError;

/// The state of a resource's key on one node.
#[derive(Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum KeyState {
    /// The key does not exist, so the resource is free on this node.
    Free,
    /// A client holds the resource exclusively on this node. Any string other than a list of
    /// readers or permit holders counts as such a lock. The client holds the lock as a whole only
    /// if a quorum of nodes stores the same lock token.
    Held {
        /// The holder's lock token, escaped like a Rust string because other libraries may store
        /// arbitrary bytes.
        ///
        /// The token is enough to release the lock, so `Debug` and `serde` show only its first
        /// eight characters.
        #[cfg_attr(feature = "serde", serde(serialize_with = "serialize_prefix"))]
        token: Box<str>,
        /// The [label](crate::Builder::label) of the holder's locker.
        label: Option<Box<str>>,
        /// The key's remaining TTL. `None` means that the key never expires and must be deleted
        /// manually. quorlock never writes such a lock.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "remaining_secs", serialize_with = "serialize::secs")
        )]
        remaining: Option<Duration>,
    },
    /// The resource is held on this node by [readers](crate::LockRequest::shared), or is
    /// [reserved](crate::NodeStatus::is_reserved) for a waiter.
    Shared {
        /// The readers, oldest first.
        holders: Vec<Holder>,
        /// The waiter whose reservation blocks new readers: the first one in the queue, with its
        /// ticket as the token.
        waiting: Vec<Holder>,
    },
    /// The resource is a [semaphore](crate::Locker::semaphore) on this node.
    Permits {
        /// The permit holders, oldest first. A client that is still trying to acquire a permit
        /// appears here briefly.
        holders: Vec<Holder>,
        /// The waiter for which a permit is reserved: the first one in the queue, with its ticket
        /// as the token.
        waiting: Vec<Holder>,
    },
    /// The key contains other data, such as a hash or a string of more than 1 MiB, which prevents
    /// locking the resource on this node.
    NotALock,
    /// The node could not be queried.
    Unknown(NodeError),
}

/// A client that holds a resource or is waiting for it.
#[derive(Clone, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Holder {
    /// The client's lock token, escaped like a Rust string. `Debug` and `serde` show only its first
    /// eight characters.
    #[cfg_attr(feature = "serde", serde(serialize_with = "serialize_prefix"))]
    pub token: Box<str>,
    /// The [label](crate::Builder::label) of the client's locker. Bytes other than printable
    /// ASCII, which quorlock never stores in a label, are escaped.
    pub label: Option<Box<str>>,
    /// The time until this client's entry in the key expires, or `None` if the key never expires.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "remaining_secs", serialize_with = "serialize::secs")
    )]
    pub remaining: Option<Duration>,
    /// The number of permits that this holder passed to [`semaphore`](crate::Locker::semaphore).
    /// `None` for other kinds of lock, and if the entry does not record the number.
    pub permits: Option<u32>,
}

impl KeyState {
    /// Returns the exclusive holder, the readers or the permit holders on this node.
    pub fn holders(&self) -> Vec<Holder> {
        match self {
            Self::Held { token, label, remaining } => {
                let token = token.clone();
                let label = label.clone();
                let remaining = *remaining;
                vec![Holder { token, label, remaining, permits: None }]
            }
            Self::Shared { holders, .. } | Self::Permits { holders, .. } => holders.clone(),
            Self::Free | Self::NotALock | Self::Unknown(_) => Vec::new(),
        }
    }

    /// Returns the clients that the key records as waiting for the lock.
    ///
    /// Only waiters with a reservation in the key are listed. For the whole queue, see
    /// [`NodeStatus::queue`](crate::NodeStatus::queue).
    pub fn waiting(&self) -> &[Holder] {
        match self {
            Self::Shared { waiting, .. } | Self::Permits { waiting, .. } => waiting,
            Self::Free | Self::Held { .. } | Self::NotALock | Self::Unknown(_) => &[],
        }
    }
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holder")
            .field("token", &format_args!("{}…", token_prefix(&self.token)))
            .field("label", &self.label)
            .field("remaining", &self.remaining)
            .field("permits", &self.permits)
            .finish()
    }
}

impl fmt::Debug for KeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Free => f.write_str("Free"),
            Self::Held { token, label, remaining } => {
                let prefix = token_prefix(token);
                let mut held = f.debug_struct("Held");
                held.field("token", &format_args!("{prefix}…"))
                    .field("label", label)
                    .field("remaining", remaining);
                held.finish()
            }
            Self::Shared { holders, waiting } => {
                let mut shared = f.debug_struct("Shared");
                shared.field("holders", holders).field("waiting", waiting).finish()
            }
            Self::Permits { holders, waiting } => {
                let mut permits = f.debug_struct("Permits");
                permits.field("holders", holders).field("waiting", waiting).finish()
            }
            Self::NotALock => f.write_str("NotALock"),
            Self::Unknown(error) => f.debug_tuple("Unknown").field(error).finish(),
        }
    }
}

/// Returns the first eight characters of a lock token. They are safe to display, whereas the whole
/// token would let anyone release the lock.
fn token_prefix(token: &str) -> String {
    token.chars().take(8).collect()
}

#[cfg(feature = "serde")]
fn serialize_prefix<S: serde::Serializer>(token: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&token_prefix(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_and_serde_truncate_the_token() {
        let state =
            KeyState::Held { token: "0123456789abcdef".into(), label: None, remaining: None };
        let expected = "Held { token: 01234567…, label: None, remaining: None }";
        assert_eq!(format!("{state:?}"), expected);
        #[cfg(feature = "serde")]
        assert_eq!(
            serde_json::to_string(&state).unwrap(),
            r#"{"held":{"token":"01234567","label":null,"remaining_secs":null}}"#
        );
    }
}
