//! Tracks which nodes cannot vote because they may have forgotten locks in a restart or failover.

use std::time::Duration;

use crate::{
    error::NodeError,
    redlock::{
        kind::Verb,
        rules::{ExtendedTtls, QuarantinePolicy, Restarts},
        settings::Settings,
        util::NodeId,
        wire::handshake::Identity,
    },
    types::{Time, Ttl},
};

/// Each node's restart history, and the TTLs of the locks that a node may have forgotten.
///
/// After a restart or failover, a node can be *quarantined*. It then may not grant new locks until
/// those TTLs have run out.
#[derive(Debug)]
pub(super) struct Quarantines {
    rule: QuarantinePolicy,
    nodes: Vec<Restarts>,
}

impl Quarantines {
    pub(super) fn new(settings: &Settings, now: Time) -> Self {
        let rule = QuarantinePolicy {
            longest_ttl: settings.longest_ttl,
            extended_ttls: ExtendedTtls::default(),
            drift: settings.drift,
            stale_master_window: settings.failover_window,
            has_other_nodes: settings.names.len() > 1,
        };
        let restarts = |_| Restarts::new(settings.restart_guard, now);
        Self { rule, nodes: settings.names.iter().map(restarts).collect() }
    }

    pub(super) fn rule(&self) -> QuarantinePolicy {
        self.rule
    }

    /// Records the TTL of an acquire. If a node is barred from granting locks because it restarted,
    /// the bar then lasts for at least that TTL from the restart.
    ///
    /// This also applies to nodes that have already restarted, because other clients probably used
    /// the same TTL earlier.
    pub(super) fn record_acquire(&mut self, ttl: Ttl) {
        self.rule.longest_ttl = self.rule.longest_ttl.max(ttl);
    }

    /// Records that a lock may stay on the nodes for `ttl` from `now`. `ttl` comes from an
    /// extension, or is the minimum hold time of a released lock.
    ///
    /// A node that restarts after `now` may forget that lock, so it is barred from granting new
    /// locks until the lock would have expired. Earlier restarts are not affected.
    pub(super) fn record_extension(&mut self, now: Time, ttl: Ttl) {
        self.rule.extended_ttls.record(now, ttl);
    }

    /// Records that `node` was alive at `now`.
    pub(super) fn record_input(&mut self, now: Time, node: NodeId) {
        self.nodes[node.index()].record_reply(now);
    }

    /// Records a completed handshake with `node`. Returns `true` only if its server has certainly
    /// restarted or been replaced since the previous handshake.
    pub(super) fn record_handshake(
        &mut self,
        now: Time,
        node: NodeId,
        identity: &Identity,
    ) -> bool {
        self.nodes[node.index()].record_handshake(now, identity)
    }

    pub(super) fn restarts_seen(&self, node: NodeId) -> u64 {
        self.nodes[node.index()].restart_count()
    }

    /// Returns how much longer `node` is barred from granting new locks after a restart or
    /// failover, or `None` if it may grant them now.
    pub(super) fn remaining(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.rule.quarantine_remaining(now, &self.nodes[node.index()])
    }

    /// Returns the error to report for `node` if it is barred from granting new locks after a
    /// recent restart or failover.
    pub(super) fn error(&self, now: Time, node: NodeId) -> Option<NodeError> {
        self.remaining(now, node).map(|stays_away| NodeError::Restarted { stays_away })
    }

    /// Returns an error if `node` failed over so recently that it cannot be trusted to confirm that
    /// this client still has a lock. The new master's copy of the key may be stale, and the old
    /// master may have given the lock to another client.
    ///
    /// Only two commands ask for such a confirmation: an extension, and the second round of an
    /// acquire. For any other `verb`, this returns `None`.
    pub(super) fn doubt(&self, now: Time, node: NodeId, verb: Verb) -> Option<NodeError> {
        let keeps_lock = matches!(verb, Verb::Confirm | Verb::Extend);
        keeps_lock.then(|| self.rule.failover_error(now, &self.nodes[node.index()]))?
    }
}
