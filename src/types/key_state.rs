//! What one node has to say about a resource, whoever asks. `Debug` never shows a whole token.

use std::{fmt, time::Duration};

#[cfg(feature = "serde")]
use super::plain;
use crate::error::NodeError;

/// What is in a resource's key on one node.
#[derive(Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum KeyState {
    /// There is no key: nobody holds the resource here.
    Free,
    /// Somebody holds it here. Whether they hold the lock is for a quorum to say.
    Held {
        /// The holder's token, escaped like a Rust string: what other libraries write may be any bytes.
        ///
        /// It is the right to release the lock, so `Debug` and `serde` show its first eight characters only.
        #[cfg_attr(feature = "serde", serde(serialize_with = "start_of"))]
        token: Box<str>,
        /// What the holder says of itself: the [label](crate::Builder::label) of its locker.
        label: Option<Box<str>>,
        /// How long the key has to live. `None` is for ever: no lock is written so, and it has to be deleted
        /// by hand.
        #[cfg_attr(
            feature = "serde",
            serde(rename = "remaining_secs", serialize_with = "plain::secs")
        )]
        remaining: Option<Duration>,
    },
    /// Those who [read](crate::LockRequest::shared) hold it here together.
    Shared {
        /// Who came first is first.
        holders: Vec<Holder>,
        /// Who waits to write, and keeps new readers out. Of several who do one speaks for all.
        waiting: Vec<Holder>,
    },
    /// Each of these holds one of the resource's [permits](crate::Locker::semaphore) here. Who is only asking for one is among
    /// them for a moment.
    Permits {
        /// Who came first is first.
        holders: Vec<Holder>,
        /// For whom the next one is kept, as he has waited for longest.
        waiting: Vec<Holder>,
    },
    /// The key holds something that is no lock, and keeps the resource from being locked on this node.
    NotALock,
    /// The node does not say.
    Unknown(NodeError),
}

/// Somebody who holds a resource, or waits for it.
#[derive(Clone, Eq, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Holder {
    /// The token, escaped like a Rust string. `Debug` and `serde` show its first eight characters only.
    #[cfg_attr(feature = "serde", serde(serialize_with = "start_of"))]
    pub token: Box<str>,
    /// The [label](crate::Builder::label) of its locker.
    pub label: Option<Box<str>>,
    /// For how long yet. `None` where the key never ends.
    #[cfg_attr(
        feature = "serde",
        serde(rename = "remaining_secs", serialize_with = "plain::secs")
    )]
    pub remaining: Option<Duration>,
}

impl KeyState {
    /// All who hold it here, alone or together.
    pub fn holders(&self) -> Vec<Holder> {
        match self {
            Self::Held { token, label, remaining } => {
                let (token, label, remaining) = (token.clone(), label.clone(), *remaining);
                vec![Holder { token, label, remaining }]
            }
            Self::Shared { holders, .. } | Self::Permits { holders, .. } => holders.clone(),
            Self::Free | Self::NotALock | Self::Unknown(_) => Vec::new(),
        }
    }

    /// Who waits for them, as far as that is in the key.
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
            .field("token", &format_args!("{}…", start(&self.token)))
            .field("label", &self.label)
            .field("remaining", &self.remaining)
            .finish()
    }
}

impl fmt::Debug for KeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Free => f.write_str("Free"),
            Self::Held { token, label, remaining } => {
                let start = start(token);
                let mut held = f.debug_struct("Held");
                held.field("token", &format_args!("{start}…"))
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

fn start(token: &str) -> String {
    token.chars().take(8).collect()
}

#[cfg(feature = "serde")]
fn start_of<S: serde::Serializer>(token: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&start(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_shown_a_whole_token() {
        let state =
            KeyState::Held { token: "0123456789abcdef".into(), label: None, remaining: None };
        let shown = "Held { token: 01234567…, label: None, remaining: None }";
        assert_eq!(format!("{state:?}"), shown);
        #[cfg(feature = "serde")]
        assert_eq!(
            serde_json::to_string(&state).unwrap(),
            r#"{"held":{"token":"01234567","label":null,"remaining_secs":null}}"#
        );
    }
}
