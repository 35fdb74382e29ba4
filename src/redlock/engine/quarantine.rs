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

/// The state that decides which nodes are barred from granting new locks (quarantined) after a
/// restart or failover. It holds each node's restart history, and the TTLs of the locks that a node
/// may have forgotten, which must expire before its quarantine ends.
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

    /// Records the TTL of an acquire, so that a node's quarantine lasts until at least that long
    /// after its restart. This also applies to past restarts, because other clients probably used
    /// the same TTL before them.
    pub(super) fn record_acquire(&mut self, ttl: Ttl) {
        self.rule.longest_ttl = self.rule.longest_ttl.max(ttl);
    }

    /// Records the TTL of an extension, or the time for which a released lock must stay in place. A
    /// node that restarts after `now` may forget that lock, so its quarantine must last until the
    /// lock would have expired. Earlier restarts are not affected.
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

    /// Returns an error if `node` failed over too recently to be trusted when it replies that this
    /// client still has a lock. The new master's copy of the key may be stale, and the old master
    /// may have given the lock to another client.
    ///
    /// Always returns `None` unless `verb` is an extension or the second round of an acquire.
    pub(super) fn doubt(&self, now: Time, node: NodeId, verb: Verb) -> Option<NodeError> {
        let keeps_lock = matches!(verb, Verb::Confirm | Verb::Extend);
        keeps_lock.then(|| self.rule.failover_error(now, &self.nodes[node.index()]))?
    }
}
