//! Extensions that were lost with their connection and may still run.
//!
//! Such a command can arrive after a later extension and reset the key to its own TTL. A node with
//! a stray extension therefore keeps the lock only for the shorter of the two TTLs.

use crate::{redlock::util::NodeId, types::Ttl};

/// The stray extensions of one lease.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// The shortest stray TTL of each node that has one.
    by_node: Vec<(NodeId, Ttl)>,
    /// The TTL that has been sent since round `latest_since`.
    latest: Ttl,
    latest_since: u32,
    /// The shortest TTL sent in any round.
    shortest: Ttl,
}

impl Strays {
    /// Creates the record for a lease that is acquired with `ttl`.
    pub(super) fn new(ttl: Ttl) -> Self {
        Self { by_node: Vec::new(), latest: ttl, latest_since: 0, shortest: ttl }
    }

    /// Records that `round` sets `ttl`.
    pub(super) fn begin_round(&mut self, round: u32, ttl: Ttl) {
        if ttl != self.latest {
            (self.latest, self.latest_since) = (ttl, round);
            self.shortest = self.shortest.min(ttl);
        }
    }

    /// Records that the command of `round` may still run on `node`.
    pub(super) fn insert(&mut self, node: NodeId, round: u32) {
        let ttl = self.assured_ttl(node, round);
        self.remove(node);
        self.by_node.push((node, ttl));
    }

    /// Forgets the strays of a node whose server has restarted.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.by_node.retain(|(of, _)| *of != node);
    }

    /// Returns a lower bound on how long `node` keeps the lock after it has run `round`.
    pub(super) fn assured_ttl(&self, node: NodeId, round: u32) -> Ttl {
        let sent = if round >= self.latest_since { self.latest } else { self.shortest };
        let stray = self.by_node.iter().find(|(of, _)| *of == node);
        stray.map_or(sent, |(_, ttl)| sent.min(*ttl))
    }
}
