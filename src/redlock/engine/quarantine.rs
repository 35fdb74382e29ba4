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

/// The restart history of every node, and the lock lifetimes that a quarantine must outlast.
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

    /// Records the TTL of an acquire. Other clients probably used it too, before any recent
    /// restart.
    pub(super) fn record_acquire(&mut self, ttl: Ttl) {
        self.rule.longest_ttl = self.rule.longest_ttl.max(ttl);
    }

    /// Records the TTL of an extension or minimum hold, which only a later restart can have lost.
    pub(super) fn record_extension(&mut self, now: Time, ttl: Ttl) {
        self.rule.extended_ttls.record(now, ttl);
    }

    /// Records that `node` was alive at `now`.
    pub(super) fn record_input(&mut self, now: Time, node: NodeId) {
        self.nodes[node.index()].record_reply(now);
    }

    /// Records a completed handshake. Returns `true` if the server has restarted since the last
    /// one.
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

    /// Returns the time until `node` may grant new locks again, or `None` if it may now.
    pub(super) fn remaining(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.rule.quarantine_remaining(now, &self.nodes[node.index()])
    }

    /// Returns the error to report in place of a vote, if `node` is quarantined.
    pub(super) fn error(&self, now: Time, node: NodeId) -> Option<NodeError> {
        self.remaining(now, node).map(|stays_away| NodeError::Restarted { stays_away })
    }

    /// Returns why a confirmation or extension that `node` granted cannot be trusted, if it has
    /// failed over: the old master may have given the lock to another client.
    pub(super) fn doubt(&self, now: Time, node: NodeId, verb: Verb) -> Option<NodeError> {
        let keeps_lock = matches!(verb, Verb::Confirm | Verb::Extend);
        keeps_lock.then(|| self.rule.failover_error(now, &self.nodes[node.index()]))?
    }
}
