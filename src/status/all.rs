//! All locks that there are, found by looking through the nodes' keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{node::NodeStatus, one::statuses};
use crate::{
    config::Builder,
    driver::inspect::search::search,
    error::{ConfigError, NodeError},
    types::key_state::KeyState,
};

/// The locks that nodes have. Made by [`Builder::status_all`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Locks {
    /// By resource, what each node says of it, in the configured order.
    pub found: BTreeMap<Box<[u8]>, Vec<NodeStatus>>,
    /// The nodes that may have others, by name: why each was not looked through, or not to the end.
    pub unsearched: Vec<(Box<str>, NodeError)>,
    /// Whether a lock that is held by a quorum cannot be missing, as too few nodes are unsearched.
    pub is_complete: bool,
}

impl Builder {
    /// Looks on every node for locks on resources that begin with `prefix`, or on any if it is empty, and changes nothing.
    ///
    /// For diagnosis, as [`status`](Self::status). Each node looks through all its keys, some hundred at a time (`SCAN`; the
    /// user needs the rights `+scan +getrange`), and is left after 10 000 locks, or five seconds. A lock is what holds a
    /// token of this library's form: not a fencing counter, nor another library's.
    ///
    /// # Errors
    ///
    /// The builder's own mistakes.
    ///
    /// # Blocking
    ///
    /// For five seconds and twice the [connect timeout](Self::connect_timeout) at most, and a second more where files cannot be
    /// read.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, LocalLocker};
    ///
    /// let locker = LocalLocker::connect(&urls)?;
    /// let guards = [locker.lock("jobs/1").try_acquire()?, locker.lock("mail").try_acquire()?];
    ///
    /// let locks = Builder::new().nodes(&urls).status_all("jobs/")?;
    /// assert!(locks.is_complete);
    /// assert!(locks.found.keys().eq([&b"jobs/1"[..].into()]));
    /// # drop(guards);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn status_all(self, prefix: impl AsRef<[u8]>) -> Result<Locks, ConfigError> {
        let config = self.parse()?;
        let (mut keys, mut unsearched) = (BTreeSet::new(), Vec::new());
        let searched = search(&config, &[&config.key_prefix, prefix.as_ref()].concat());
        for (node, (found, error)) in config.nodes.iter().zip(searched) {
            keys.extend(found);
            unsearched.extend(error.map(|error| (node.name().into(), error)));
        }
        let prefix_len = config.key_prefix.len();
        let resources: Vec<Box<[u8]>> = keys.iter().map(|key| key[prefix_len..].into()).collect();
        let found = resources.into_iter().zip(statuses(&config, keys.into_iter().collect()));
        Ok(Locks {
            // It may have been released since.
            found: found.filter(|(_, nodes)| nodes.iter().any(is_taken)).collect(),
            is_complete: unsearched.len() <= config.nodes.len() / 2,
            unsearched,
        })
    }
}

fn is_taken(node: &NodeStatus) -> bool {
    !matches!(node.state, KeyState::Free | KeyState::Unknown(_))
}
