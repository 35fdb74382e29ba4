//! Watching a resource for changes on all nodes.

use std::{
    mem,
    time::{Duration, Instant},
};

use super::{node::NodeStatus, parse_resource};
use crate::{
    config::Builder,
    error::ConfigError,
    inspect::nodes::{
        follow::{Observation, ObservationChannel, follow},
        queues::Queue,
    },
    types::{KeyState, holders::remaining_time},
};

/// A subscription to the state of a resource on all nodes. Returned by [`Builder::watch`].
///
/// A watch runs one thread per node. Dropping the watch does not wait for these threads. Each
/// thread exits after its next attempt to read the key. That can take a
/// [`recheck`](Builder::recheck) interval, or longer if the node is polled or slow.
#[derive(Debug)]
pub struct Watch {
    nodes: Vec<NodeStatus>,
    /// The channel on which the per-node threads send their updates.
    updates: ObservationChannel,
}

impl Builder {
    /// Starts watching `resource` for changes in its holders, their TTLs and its waiters.
    ///
    /// A watch is read-only. Use it for monitoring, or to follow the leader of an election. It
    /// keeps one connection to each node. It reads the key when the node sends a notification, when
    /// the lock is due to expire, and at every [`recheck`](Self::recheck) interval. A node [without
    /// notifications](NodeStatus::tells) is polled once per second.
    ///
    /// A watch cannot see a lock pass directly between two callers of the same
    /// [`Locker`](crate::Locker), because such a handoff does not involve the nodes.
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
    /// let locker = Builder::new().nodes(&urls).connect()?;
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
        let (first, updates) = follow(&config, &key);
        let nodes = config.nodes.iter().zip(first).map(|(node, update)| {
            NodeStatus::new(node.name().into(), update.status, update.sends_notifications)
        });
        Ok(Watch { nodes: nodes.collect(), updates })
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
    /// counts as a change, and so does a node that fails or recovers, or a waiter that joins or
    /// leaves the queue. The normal countdown of the TTL does not. Reports that arrive within
    /// 100 ms of the first change are combined with it.
    ///
    /// # Blocking
    ///
    /// Blocks for at most `timeout` plus 100 ms.
    pub fn changed(&mut self, timeout: Duration) -> bool {
        let has_changed = self.receive(timeout, true);
        if has_changed {
            self.receive(COALESCE_WINDOW, false);
        }
        has_changed
    }

    /// Applies updates from the nodes until `timeout` expires, and then returns `false`. If
    /// `stop_on_change` is set, returns `true` at the first change instead.
    pub(crate) fn receive(&mut self, timeout: Duration, stop_on_change: bool) -> bool {
        let started = Instant::now();
        loop {
            let remaining = timeout.saturating_sub(started.elapsed());
            let Ok(update) = self.updates.1.recv_timeout(remaining) else { return false };
            if self.apply(update) && stop_on_change {
                return true;
            }
        }
    }

    /// Stores an update from one node. Returns `true` if the key or its queue changed by more than
    /// the passage of time.
    fn apply(&mut self, update: Observation) -> bool {
        let Observation { node, status, sends_notifications, was_notified } = update;
        let node = &mut self.nodes[node];
        let is_change = has_state_changed(&node.state, &status.state, was_notified)
            || node.is_reserved != status.is_reserved
            || !node.holds.released().eq(status.holds.released())
            || !tickets(&node.queue).eq(tickets(&status.queue));
        *node = NodeStatus::new(mem::take(&mut node.name), status, sends_notifications);
        is_change
    }
}

fn tickets(queue: &Queue) -> impl Iterator<Item = &str> {
    queue.iter().flat_map(|queue| &queue.entries).map(|waiter| &*waiter.ticket)
}

/// Returns `true` if the two states differ by more than the normal countdown of the TTL.
/// `was_notified` is whether the node sent a change notification between the two reads.
fn has_state_changed(before: &KeyState, now: &KeyState, was_notified: bool) -> bool {
    let old = before.holders();
    let new = now.holders();
    let is_extended = |(old, new)| remaining_time(new) > remaining_time(old);
    mem::discriminant(before) != mem::discriminant(now)
        || !old.iter().map(|holder| &holder.token).eq(new.iter().map(|holder| &holder.token))
        || old.iter().zip(&new).any(is_extended)
        || !before.waiting().iter().map(|it| &it.token).eq(now.waiting().iter().map(|it| &it.token))
        // Only the notification distinguishes a shortened TTL from the passage of time.
        || was_notified && matches!(now, KeyState::Held { .. })
}

/// How long a watch keeps collecting updates after a change. If several nodes see the same change,
/// the watch then reports it only once.
///
/// The window is longer than the usual spread between the nodes' replies. It is also longer than
/// the minimum interval between two reads of one node.
const COALESCE_WINDOW: Duration = Duration::from_millis(100);
