//! Tracks which nodes cannot vote because they may have forgotten locks in a restart or failover.

use std::time::Duration;

use crate::{
    config::RestartGuard,
    error::{Ending, NodeError, QuarantineCause},
    redlock::{
        kind::Verb,
        request::Request,
        rules::{
            CONTACT_INTERVAL, ExtendedTtls, FAILOVER_TTL_MIN, KeyTtl, KeyTtls, QuarantinePolicy,
            Restarts,
        },
        settings::Settings,
        util::{NodeId, NodeSet, Timers},
        wire::handshake::{HandshakeConfig, Identity},
    },
    types::{Time, Ttl, max_lifetime},
};

/// Each node's restart history, and the TTLs of the locks that a node may have forgotten.
///
/// A node's quarantine lasts until those TTLs have run out. A long TTL or a minimum hold time
/// counts only for its own keys, so each query names the `keys` of the lock in question.
#[derive(Debug)]
pub(super) struct Quarantines {
    rule: QuarantinePolicy,
    key_ttls: KeyTtls,
    /// The longest requested TTL that counts for all keys.
    ordinary_ttl_max: Ttl,
    ttl_max: Option<Ttl>,
    nodes: Vec<Restarts>,
    is_enabled: bool,
    /// The nodes whose servers are declared to have had no locks before their start.
    without_startup: NodeSet,
    /// When each [`Check`] of each node is due.
    checks: Timers,
    /// Whether there is one node, and it is a Sentinel service or a cluster.
    only_node_fails_over: bool,
}

impl Quarantines {
    pub(super) fn new(settings: &Settings, handshakes: &[HandshakeConfig], now: Time) -> Self {
        let rule = QuarantinePolicy {
            longest_ttl: settings.longest_ttl.unwrap_or(Ttl::ZERO),
            default_ttl: Ttl::ZERO,
            extended_ttls: ExtendedTtls::default(),
            key_ttl: KeyTtl::default(),
            drift: settings.drift,
            stale_master_window: settings.failover_window,
            has_other_nodes: settings.names.len() > 1,
        };
        let restarts = |_| Restarts::new(settings.restart_guard, now);
        let nodes = settings.names.iter().map(restarts).collect();
        let ttl_max = settings.longest_ttl;
        let ordinary_ttl_max = settings.ordinary_ttl_max.max(rule.longest_ttl);
        let only_node_fails_over = matches!(handshakes, [only] if only.marker.is_some());
        let key_ttls = KeyTtls::new(ttl_max);
        Self {
            rule,
            key_ttls,
            ordinary_ttl_max,
            ttl_max,
            nodes,
            is_enabled: settings.restart_guard != RestartGuard::Off,
            without_startup: NodeSet::default(),
            checks: Timers::default(),
            only_node_fails_over,
        }
    }

    /// Returns `false` if the restart guard is off.
    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the rule for a lock on `keys`.
    pub(super) fn rule<'a>(&self, keys: impl Keys<'a>) -> QuarantinePolicy {
        QuarantinePolicy { key_ttl: self.key_ttls.of(keys), ..self.rule }
    }

    pub(super) fn key_ttls(&self) -> &KeyTtls {
        &self.key_ttls
    }

    pub(super) fn key_ttls_mut(&mut self) -> &mut KeyTtls {
        &mut self.key_ttls
    }

    /// Records the TTL of `request`. The quarantine of a restarted node then lasts for at least
    /// that TTL from the restart. A long TTL counts only for the request's keys.
    ///
    /// This also applies to nodes that have already restarted, because other clients probably used
    /// the same TTL earlier.
    pub(super) fn record_acquire(&mut self, now: Time, request: &Request) {
        let ttl = request.spec().ttl;
        if ttl <= self.ordinary_ttl_max {
            self.rule.longest_ttl = self.rule.longest_ttl.max(ttl);
        } else {
            request.keys().for_each(|key| self.key_ttls.record_request(now, key, ttl));
        }
    }

    /// Records that a lock is extended at `now` to `ttl`, which is longer than its request's.
    ///
    /// A node that restarts after `now` may forget that lock, so it is quarantined until the lock
    /// would have expired. Earlier restarts are not affected.
    pub(super) fn record_extension(&mut self, now: Time, ttl: Ttl) {
        self.rule.extended_ttls.record(now, ttl);
    }

    /// Records that a lock on `keys` is released with a minimum hold time, which counts from
    /// `held_since`. This can lengthen later quarantines, but only for those keys.
    pub(super) fn record_min_hold<'a>(
        &mut self,
        now: Time,
        keys: impl Keys<'a>,
        held_since: Time,
        min_hold: Ttl,
    ) {
        if min_hold > self.rule.longest_ttl {
            let ends = held_since.after(max_lifetime(min_hold, self.rule.drift));
            for key in keys {
                self.key_ttls.record_min_hold(now, key, min_hold, ends);
            }
        }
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

    /// Returns the time left in the quarantine of `node`, or `None` if it may grant new locks now.
    #[inline]
    pub(super) fn remaining<'a>(
        &self,
        now: Time,
        node: NodeId,
        keys: impl Keys<'a>,
    ) -> Option<Duration> {
        let restarts = Some(&self.nodes[node.index()]).filter(|it| it.may_be_quarantined(now))?;
        self.rule(keys).quarantine_remaining(now, restarts)
    }

    /// Returns the [`error`](Self::error) that an acquire of `key` for `ttl` would meet, without
    /// recording that TTL.
    pub(super) fn error_for_ttl(
        &self,
        now: Time,
        node: NodeId,
        key: &[u8],
        ttl: Ttl,
    ) -> Option<NodeError> {
        let rule =
            QuarantinePolicy { longest_ttl: self.rule.longest_ttl.max(ttl), ..self.rule([key]) };
        let stays_away = rule.quarantine_remaining(now, &self.nodes[node.index()])?;
        Some(NodeError::Restarted { stays_away })
    }

    /// Returns the error to report for `node` if it is quarantined.
    pub(super) fn error<'a>(
        &self,
        now: Time,
        node: NodeId,
        keys: impl Keys<'a>,
    ) -> Option<NodeError> {
        self.remaining(now, node, keys).map(|stays_away| NodeError::Restarted { stays_away })
    }

    /// Returns the error if `node` may not vote on an attempt. An adoption only extends
    /// a lock, so a start-up quarantine does not apply to it.
    #[inline]
    pub(super) fn attempt_error<'a>(
        &self,
        now: Time,
        node: NodeId,
        is_adoption: bool,
        keys: impl Keys<'a>,
    ) -> Option<NodeError> {
        self.error(now, node, keys).filter(|_| !(is_adoption && self.is_starting(node)))
    }

    /// Returns the time that determines the quarantine of `node` for `keys`, and its source.
    pub(super) fn cause<'a>(
        &self,
        now: Time,
        node: NodeId,
        keys: impl Keys<'a>,
    ) -> (QuarantineCause, Ttl) {
        // Only its router knows when a cluster has failed over, so every recorded time may apply.
        let recent = Restarts::after_failover(RestartGuard::Always, Duration::ZERO, now);
        let restarts = &self.nodes[node.index()];
        let restarts = if restarts.may_be_quarantined(now) { restarts } else { &recent };
        match self.rule(keys).cause(now, restarts) {
            (_, ttl) if Some(ttl) == self.ttl_max => (QuarantineCause::TtlMax, ttl),
            cause => cause,
        }
    }

    /// Returns the ending of an attempt that has met a quarantine with this [`cause`](Self::cause).
    pub(super) fn ending(&self, cause: QuarantineCause, millis: u32) -> Ending {
        let secs = u8::try_from(FAILOVER_TTL_MIN.as_secs()).expect("the constant is small");
        let ttl_min_secs = self.only_node_fails_over.then_some(secs);
        Ending::Quarantined { cause, millis, ttl_min_secs }
    }

    /// Returns an error if `node` failed over so recently that it cannot be trusted to confirm that
    /// this client still has a lock. The new master's copy of the key may be stale, and the old
    /// master may have given the lock to another client.
    ///
    /// Only two commands ask for such a confirmation: an extension, and the confirmation round. For
    /// any other `verb`, this returns `None`.
    pub(super) fn doubt<'a>(
        &self,
        now: Time,
        node: NodeId,
        verb: Verb,
        keys: impl Keys<'a>,
    ) -> Option<NodeError> {
        let restarts = &self.nodes[node.index()];
        let is_checked = matches!(verb, Verb::Confirm | Verb::Extend) && restarts.fails_over();
        is_checked.then(|| self.rule(keys).failover_error(now, restarts))?
    }
}

// Servers whose start the locker has not seen.
impl Quarantines {
    pub(super) fn set_default_ttl(&mut self, ttl: Ttl) {
        self.rule.default_ttl = ttl;
    }

    /// Turns off the start-up quarantine of `node`.
    pub(super) fn skip_startup(&mut self, node: NodeId) {
        self.without_startup.insert(node);
        self.nodes[node.index()].skip_startup();
    }

    /// Returns the restart guard that applies to `node`.
    pub(super) fn guard(&self, node: NodeId) -> RestartGuard {
        self.nodes[node.index()].guard()
    }

    /// Returns `true` if the URL of `node` has `startup_quarantine=false`.
    pub(super) fn skips_startup(&self, node: NodeId) -> bool {
        self.without_startup.contains(node)
    }

    /// Returns `true` if `node` is subject only to a start-up quarantine.
    pub(super) fn is_starting(&self, node: NodeId) -> bool {
        self.nodes[node.index()].is_starting()
    }

    /// Returns `true` if the server of `node` is known to be younger than `time`.
    pub(super) fn is_younger(&self, now: Time, node: NodeId, time: Duration) -> bool {
        self.nodes[node.index()].is_younger(now, time)
    }

    pub(super) fn end_startup(&mut self, node: NodeId) {
        self.nodes[node.index()].end_startup();
        self.cancel_checks(node);
    }

    /// Returns `true` if the time of the first write on `node` could shorten its quarantine.
    pub(super) fn awaits_writes(&self, node: NodeId) -> bool {
        self.nodes[node.index()].awaits_writes()
    }

    pub(super) fn record_writable(&mut self, now: Time, node: NodeId, writable_for: Duration) {
        self.nodes[node.index()].record_writable(now, writable_for);
    }

    pub(super) fn cancel_checks(&mut self, node: NodeId) {
        for check in Check::ALL {
            self.checks.clear(check.slot(node));
        }
    }

    pub(super) fn plan_check(&mut self, node: NodeId, check: Check, at: Time) {
        self.checks.set(check.slot(node), at);
    }

    /// Plans the next [`Check::Contact`] of `node`, unless one is planned.
    #[cold]
    pub(super) fn plan_contact(&mut self, now: Time, node: NodeId) {
        if !self.checks.is_set(Check::Contact.slot(node)) {
            self.plan_check(node, Check::Contact, now.after(CONTACT_INTERVAL));
        }
    }

    #[inline]
    pub(super) fn next_check(&self) -> Option<Time> {
        self.checks.next()
    }

    /// Takes a check that is due, and returns it with its node.
    pub(super) fn pop_check(&mut self, now: Time) -> Option<(NodeId, Check)> {
        let due = self.checks.pop_due(now)?;
        let mut all = NodeId::all(u8::MAX).flat_map(|node| Check::ALL.map(|check| (node, check)));
        all.find(|(node, check)| check.slot(*node) == due)
    }
}

/// A timed query to a quarantined node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Check {
    /// The second reading of a new server's uptime.
    Uptime,
    /// A try to date a new server's first write.
    FirstWrite,
    /// A query that keeps the connection in use while a caller waits.
    Contact,
}

impl Check {
    const ALL: [Self; 3] = [Self::Uptime, Self::FirstWrite, Self::Contact];

    /// Returns the timer of this check for `node`.
    fn slot(self, node: NodeId) -> u32 {
        let offset = Self::ALL.iter().take_while(|check| **check != self).count();
        (node.index() * Self::ALL.len() + offset).try_into().expect("there are few nodes")
    }
}

/// The keys of a lock, including the key prefix.
pub(super) trait Keys<'a>: IntoIterator<Item = &'a [u8]> {}

impl<'a, T: IntoIterator<Item = &'a [u8]>> Keys<'a> for T {}
