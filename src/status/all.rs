
use std::collections::{BTreeMap, BTreeSet};

use super::{node::NodeStatus, one::statuses};
use crate::{
    config::Builder,
    driver::inspect::search::search,
    error::{ConfigError, NodeError},
    types::key_state::KeyState,
};

/// The locks found by a scan of all nodes. Returned by [`Builder::status_all`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Locks {
    /// The locked resources, each with its state on every node in the configured order.
    pub found: BTreeMap<Box<[u8]>, Vec<NodeStatus>>,
    /// The name of each node that could not be scanned completely, with the reason. These nodes may
    /// have further locks.
    pub unsearched: Vec<(Box<str>, NodeError)>,
    /// Whether enough nodes were scanned to find every lock that is held on a quorum.
    pub is_complete: bool,
}

impl Builder {
    /// Lists the locks on all resources whose names start with `prefix`.
    ///
    /// An empty prefix matches every resource. Like [`status`](Self::status), this is a read-only
    /// diagnostic.
    ///
    /// It runs `SCAN` over all keys of each node, a few hundred at a time, and needs the ACL
    /// permissions `+scan +getrange`. The scan of a node stops after 10,000 locks or five seconds.
    /// Only keys that contain a token in this crate's format are listed, so fencing counters and
    /// the locks of other libraries are skipped.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid.
    ///
    /// # Blocking
    ///
    /// Blocks for at most five seconds plus twice the [connect timeout](Self::connect_timeout). A
    /// password or certificate file that cannot be read adds up to one second.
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
    #[doc(alias("list_locks", "scan"))]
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
            // Skip locks that were released after the scan.
            found: found.filter(|(_, nodes)| nodes.iter().any(is_taken)).collect(),
            is_complete: unsearched.len() <= config.nodes.len() / 2,
            unsearched,
        })
    }
}

fn is_taken(node: &NodeStatus) -> bool {
    !matches!(node.state, KeyState::Free | KeyState::Unknown(_))
}
