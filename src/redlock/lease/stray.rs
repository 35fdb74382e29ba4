//! Extensions that were lost with their connection and may still run.
//!
//! Such a command can arrive after a later extension and reset the key to its own TTL. A node with
//! a stray extension therefore keeps the lock only for the shorter of the two TTLs.

use super::Lease;
use crate::{redlock::util::NodeId, types::Ttl};

/// The *stray* extensions of one lock: those that were never answered but may still run on a node.
/// A stray can run after a later extension and reset the key to a shorter TTL.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// For each node with unanswered extensions that may still run, the shortest TTL that they can
    /// set.
    by_node: Vec<(NodeId, Ttl)>,
    /// The number of the first round that used the lease's current TTL, and the shortest TTL of all
    /// rounds. `None` if the TTL has never changed.
    changed: Option<(u32, Ttl)>,
}

impl Strays {
    /// Records that the lease uses another TTL from `round` on. `shorter` is the shorter of the old
    /// and the new TTL.
    pub(super) fn change_ttl(&mut self, round: u32, shorter: Ttl) {
        let shortest = self.changed.map_or(shorter, |(_, shortest)| shortest.min(shorter));
        self.changed = Some((round, shortest));
    }

    /// Records that `node` never answered the extension sent in `round`, which may therefore still
    /// run and reset the key's TTL. `current` is the lease's current TTL.
    pub(super) fn insert(&mut self, node: NodeId, round: u32, current: Ttl) {
        let ttl = self.assured_ttl(node, round, current);
        self.remove(node);
        self.by_node.push((node, ttl));
    }

    /// Forgets the unanswered extensions of `node`. Called when its server has restarted, because
    /// they can no longer run.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.by_node.retain(|(of, _)| *of != node);
    }

    fn assured_ttl(&self, node: NodeId, round: u32, current: Ttl) -> Ttl {
        let earlier = self.changed.filter(|(since, _)| round < *since);
        let sent = earlier.map_or(current, |(_, shortest)| shortest);
        let stray = self.by_node.iter().find(|(of, _)| *of == node);
        stray.map_or(sent, |(_, ttl)| sent.min(*ttl))
    }
}

impl Lease {
    /// Returns a lower bound on how long `node` keeps the lock after it runs the command of
    /// `round`. The bound can be below that command's TTL, because an unanswered extension may run
    /// later and set a shorter one.
    pub(super) fn assured_ttl(&self, node: NodeId, round: u32) -> Ttl {
        self.strays.get().map_or(self.ttl, |strays| strays.assured_ttl(node, round, self.ttl))
    }
}
