//! Extensions that were lost with their connection and may still run.
//!
//! Such a command can arrive after a later extension and reset the key to its own TTL. A node with
//! a stray extension therefore keeps the lock only for the shorter of the two TTLs.

use crate::{redlock::util::NodeId, types::Ttl};

/// The *stray* extensions of one lock: those that were never answered but may still run on a node.
/// A stray can run after a later extension and reset the key to a shorter TTL.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// For each node with unanswered extensions that may still run, the shortest TTL that they can
    /// set.
    by_node: Vec<(NodeId, Ttl)>,
    /// The TTL of the latest acquire or extension. Every voting round from number `latest_since`
    /// onwards has used this TTL.
    latest: Ttl,
    latest_since: u32,
    /// The shortest TTL that the acquire or any extension has sent.
    shortest: Ttl,
}

impl Strays {
    /// Creates an empty set of stray extensions for a lock that is acquired with `ttl`.
    pub(super) fn new(ttl: Ttl) -> Self {
        Self { by_node: Vec::new(), latest: ttl, latest_since: 0, shortest: ttl }
    }

    /// Records that the command of the voting round numbered `round` is sent with `ttl`.
    pub(super) fn begin_round(&mut self, round: u32, ttl: Ttl) {
        if ttl != self.latest {
            (self.latest, self.latest_since) = (ttl, round);
            self.shortest = self.shortest.min(ttl);
        }
    }

    /// Records that `node` never answered the extension sent in `round`, which may therefore still
    /// run and reset the key's TTL.
    pub(super) fn insert(&mut self, node: NodeId, round: u32) {
        let ttl = self.assured_ttl(node, round);
        self.remove(node);
        self.by_node.push((node, ttl));
    }

    /// Forgets the unanswered extensions of `node`. Called when its server has restarted, because
    /// they can no longer run.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.by_node.retain(|(of, _)| *of != node);
    }

    /// Returns a lower bound on how long `node` keeps the lock after it runs the command of
    /// `round`. The bound can be below that command's TTL, because an unanswered extension may run
    /// later and set a shorter one.
    pub(super) fn assured_ttl(&self, node: NodeId, round: u32) -> Ttl {
        let sent = if round >= self.latest_since { self.latest } else { self.shortest };
        let stray = self.by_node.iter().find(|(of, _)| *of == node);
        stray.map_or(sent, |(_, ttl)| sent.min(*ttl))
    }
}
