//! Watching a resource for changes on all nodes.

use std::{
    mem,
    time::{Duration, Instant},
};

use super::{
    node::{NodeStatus, left},
    one::parse_resource,
};
use crate::{
    config::Builder,
    driver::inspect::follow::{Seen, Sight, follow},
    error::ConfigError,
    types::key_state::KeyState,
};

/// A subscription to the state of a resource on all nodes. Returned by [`Builder::watch`].
///
/// A watch runs one thread per node. After the watch is dropped, each thread exits when it next
/// reads the key, which is within the [`recheck`](Builder::recheck) interval.
#[derive(Debug)]
pub struct Watch {
    nodes: Vec<NodeStatus>,
    sight: Sight,
}

impl Builder {
    /// Starts watching `resource` for changes of its holders and their remaining time.
    ///
    /// A watch is read-only. Use it for monitoring, or to follow the leader of an election. It
    /// keeps one connection to each node. It reads the key when the node sends a notification, when
    /// the lock is due to expire, and at every [`recheck`](Self::recheck) interval. A node [without
    /// notifications](NodeStatus::tells) is polled once per second.
    ///
    /// A watch cannot see a handoff between two callers of the same [`Locker`](crate::Locker),
    /// because a handoff does not involve the nodes.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`status`](Self::status).
    ///
    /// # Blocking
    ///
    /// Blocks until every node has reported its initial state, with the same time limits as
    /// [`status`](Self::status).
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use std::time::Duration;
    /// use quorlock::{Builder, NodeStatus};
    ///
    /// let locker = Builder::new().nodes(&urls).connect_local()?;
    /// let guard = locker.lock("leader").try_acquire()?;
    /// let mut watch = Builder::new().nodes(&urls).watch("leader")?;
    /// assert!(NodeStatus::holder(watch.nodes()).is_some());
    ///
    /// guard.release()?;
    /// while NodeStatus::holder(watch.nodes()).is_some() {
    ///     watch.changed(Duration::from_secs(60));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("subscribe", "observe"))]
    pub fn watch(self, resource: impl AsRef<[u8]>) -> Result<Watch, ConfigError> {
        let config = self.parse()?;
        let key = [&config.key_prefix, parse_resource(resource.as_ref())?].concat();
        let (first, sight) = follow(&config, &key);
        let nodes = config.nodes.iter().zip(first).map(|(node, seen)| {
            let Seen { master, state, unfit, tells, .. } = seen;
            NodeStatus { name: node.name().into(), master, state, unfit, tells }
        });
        Ok(Watch { nodes: nodes.collect(), sight })
    }
}

impl Watch {
    /// Returns the last observed state of the resource on each node, in the configured order.
    ///
    /// Call [`changed`](Self::changed) to update it.
    pub fn nodes(&self) -> &[NodeStatus] {
        &self.nodes
    }

    /// Waits for the resource to change, and updates [`nodes`](Self::nodes).
    ///
    /// Returns `true` if there was a change, and `false` if `timeout` expired first. An extension
    /// counts as a change, but the normal countdown of the TTL does not. Reports of the same change
    /// from different nodes are combined.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout` plus 100 ms.
    pub fn changed(&mut self, timeout: Duration) -> bool {
        let has_changed = self.hear(timeout, true);
        if has_changed {
            self.hear(TOGETHER, false);
        }
        has_changed
    }

    /// Applies updates from the nodes until `timeout` expires, and then returns `false`. If
    /// `stop_on_change` is set, returns `true` at the first change instead.
    fn hear(&mut self, time: Duration, ends_with_news: bool) -> bool {
        let started = Instant::now();
        loop {
            let left = time.saturating_sub(started.elapsed());
            let Ok(seen) = self.sight.1.recv_timeout(left) else { return false };
            if self.take(seen) && ends_with_news {
                return true;
            }
        }
    }

    /// Stores an update from one node. Returns `true` if it is a change.
    fn take(&mut self, seen: Seen) -> bool {
        let Seen { node, master, state, unfit, tells, has_told } = seen;
        let node = &mut self.nodes[node];
        let is_news = is_other(&node.state, &state, has_told);
        *node = NodeStatus { name: mem::take(&mut node.name), master, state, unfit, tells };
        is_news
    }
}

/// Returns `true` if the two states differ by more than the passage of time. `was_notified` is
/// whether the node sent a notification between them.
fn is_other(before: &KeyState, now: &KeyState, has_told: bool) -> bool {
    let (had, has) = (before.holders(), now.holders());
    let is_longer = |(had, has)| left(has) > left(had);
    mem::discriminant(before) != mem::discriminant(now)
        || !had.iter().map(|holder| &holder.token).eq(has.iter().map(|holder| &holder.token))
        || had.iter().zip(&has).any(is_longer)
        // Compare waiters by label, because a waiter uses a new token for every attempt.
        || !before.waiting().iter().map(|it| &it.label).eq(now.waiting().iter().map(|it| &it.label))
        // Only the notification distinguishes a shortened TTL from the passage of time.
        || has_told && matches!(now, KeyState::Held { .. })
}

/// How long to collect further updates after a change. This exceeds both the usual spread between
/// the nodes' replies and the minimum interval between two reads of one node.
const TOGETHER: Duration = Duration::from_millis(100);
