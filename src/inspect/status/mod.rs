//! Read-only queries for the state of locks on each node.
//!
//! These diagnostics open their own connections and do not use a locker.

mod node;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

pub use self::{node::NodeStatus, watch::Watch};
use crate::{
    config::{Builder, Config, NodeConfig},
    error::{ConfigError, NodeError, RESOURCE_LEN_MAX},
    inspect::nodes::{KeyStatus, inspect, search::search},
    types::KeyState,
};

impl Builder {
    /// Returns the state and the wait queue of `resource` on every node, in the configured order.
    ///
    /// This is a read-only diagnostic. The nodes are read at slightly different times, and the
    /// result may be out of date when you receive it. To act on a resource, lock it.
    ///
    /// Each call opens its own connections. It uses only these settings: the nodes, their
    /// credentials, TLS, the key prefix, the client name and the connect timeout.
    /// [`Locker::confirmed_holders`](crate::Locker::confirmed_holders) is cheaper if you need only
    /// the holders, but unlike this method it needs an ACL user with the permissions to lock.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid, or if `resource` is empty or
    /// longer than 4 KiB. A node that cannot be queried is not an error; its state is
    /// [`KeyState::Unknown`].
    ///
    /// # Blocking
    ///
    /// Blocks until every node has replied, for at most the [connect
    /// timeout](Self::connect_timeout). A read of a password or certificate file that hangs adds up
    /// to half a second. A file read or DNS lookup that takes longer is left to finish on its own
    /// thread.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, KeyState, Locker};
    ///
    /// let locker = Locker::connect(&urls)?;
    /// let guard = locker.lock("orders/42").try_acquire()?;
    ///
    /// let holders = Builder::new().nodes(&urls).status("orders/42")?;
    /// let ours = |state: &KeyState| match state {
    ///     KeyState::Held { token, .. } => **token == *guard.token().as_str(),
    ///     _ => false,
    /// };
    /// assert!(holders.iter().filter(|node| ours(node.state())).count() >= 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "inspect")]
    pub fn status(self, resource: impl AsRef<[u8]>) -> Result<Vec<NodeStatus>, ConfigError> {
        let config = self.parse()?;
        let resource = parse_resource(resource.as_ref())?;
        let key = [&config.key_prefix, resource].concat().into();
        Ok(statuses(&config, vec![key]).pop().unwrap_or_default())
    }
}

/// Reads `keys` from all nodes. Returns one list per key, with the nodes in the configured order.
fn statuses(config: &Config, keys: Vec<Box<[u8]>>) -> Vec<Vec<NodeStatus>> {
    let count = keys.len();
    let replies = inspect(config, keys);
    let status = |key: usize| {
        let node_status = |(node, replies): (&NodeConfig, &Vec<KeyStatus>)| {
            NodeStatus::new(node.name().into(), replies[key].clone(), None)
        };
        config.nodes.iter().zip(&replies).map(node_status).collect()
    };
    (0..count).map(status).collect()
}

/// Checks that `resource` has a valid length.
fn parse_resource(resource: &[u8]) -> Result<&[u8], ConfigError> {
    let reason = match resource.len() {
        0 => "empty".into(),
        1..=RESOURCE_LEN_MAX => return Ok(resource),
        len => format!("{len} bytes long (at most {RESOURCE_LEN_MAX})"),
    };
    Err(ConfigError::setting("resource", reason))
}

/// The locks found by a scan of all nodes. Returned by [`Builder::status_all`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Locks {
    /// The resources whose lock key exists on at least one node, each with its state on every node
    /// in the configured order. Use [`NodeStatus::holders`] to find out whether a quorum holds it.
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
    /// It runs `SCAN` over all keys of each node, about 2,000 at a time, and needs the ACL
    /// permissions `+scan +getrange`. The scan of a server stops after about 10,000 locks, after 30
    /// seconds, or if one page takes five seconds.
    ///
    /// Only keys that contain a lock token in this crate's format are listed, so fencing
    /// counters, wait queues and the locks of other libraries are skipped. So are keys that the ACL
    /// user may not read.
    ///
    /// # Errors
    ///
    /// Returns a [`ConfigError`] if the configuration is invalid.
    ///
    /// # Blocking
    ///
    /// Blocks for at most 31 seconds plus twice the [connect timeout](Self::connect_timeout).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, Locker};
    ///
    /// let locker = Locker::connect(&urls)?;
    /// let guards = [locker.lock("jobs/1").try_acquire()?, locker.lock("mail").try_acquire()?];
    ///
    /// let locks = Builder::new().nodes(&urls).status_all("jobs/")?;
    /// assert!(locks.is_complete);
    /// assert!(locks.found.keys().map(|name| &**name).eq([b"jobs/1"]));
    /// # drop(guards);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("list_locks", "scan"))]
    pub fn status_all(self, prefix: impl AsRef<[u8]>) -> Result<Locks, ConfigError> {
        let config = self.parse()?;
        let mut keys = BTreeSet::new();
        let mut unsearched = Vec::new();
        let searched = search(&config, &[&config.key_prefix, prefix.as_ref()].concat());
        for (node, found) in config.nodes.iter().zip(searched) {
            keys.extend(found.keys);
            unsearched.extend(found.error.map(|error| (node.name().into(), error)));
        }
        let prefix_len = config.key_prefix.len();
        let resources: Vec<Box<[u8]>> = keys.iter().map(|key| key[prefix_len..].into()).collect();
        let found = resources.into_iter().zip(statuses(&config, keys.into_iter().collect()));
        Ok(Locks {
            // Skip locks that were released after the scan.
            found: found.filter(|(_, nodes)| nodes.iter().any(has_key)).collect(),
            is_complete: unsearched.len() <= config.nodes.len() / 2,
            unsearched,
        })
    }
}

/// Returns `true` if the key is known to exist on the node.
fn has_key(node: &NodeStatus) -> bool {
    !matches!(node.state, KeyState::Free | KeyState::Unknown(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_resource_is_rejected_before_connecting() {
        let builder = Builder::new().node("redis://192.0.2.1");
        let error = builder.clone().status("").unwrap_err();
        assert_eq!(error.to_string(), "resource: empty");
        let error = builder.status([0; RESOURCE_LEN_MAX + 1]).unwrap_err();
        assert_eq!(error.to_string(), "resource: 4097 bytes long (at most 4096)");
    }
}
