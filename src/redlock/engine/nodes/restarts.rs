//! Acts on what a handshake shows about a server's restart, and reports the quarantines.

use std::time::Duration;

use crate::{
    redlock::{
        engine::Engine,
        rules::QuarantinePolicy,
        util::NodeId,
        wire::uptime::{self, Uptime},
    },
    types::{Time, Ttl},
};

impl Engine {
    /// Sets the TTL that a new server's quarantine covers even before the first request.
    pub fn set_default_ttl(&mut self, ttl: Ttl) {
        self.quarantines.set_default_ttl(ttl);
    }

    /// Records whether the new connection to `node` stays on this machine.
    pub fn set_local(&mut self, node: NodeId, is_local: bool) {
        self.quarantines.set_local(node, is_local);
    }

    /// Returns the time until the quarantine of `node` ends, or `None` if it is not quarantined. A
    /// resource with a long TTL or a minimum hold time may have to wait for longer.
    pub fn quarantine_remaining(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.quarantines.remaining(now, node, [])
    }

    /// Returns that time if the server of `node` is only new, and no restart was seen.
    pub fn startup_remaining(&self, now: Time, node: NodeId) -> Option<Duration> {
        self.quarantines.is_starting(node).then(|| self.quarantine_remaining(now, node))?
    }

    /// Returns the current quarantine policy. In a cluster node, it applies to each server
    /// separately.
    pub fn quarantine_rule(&self) -> QuarantinePolicy {
        self.quarantines.rule([])
    }

    /// Compares the server of `node`, whose handshake is complete, with the previous one.
    pub(super) fn review_server(&mut self, now: Time, node: NodeId) {
        let restarts = self.quarantines.restarts_seen(node);
        if self.quarantines.record_handshake(now, node, self.sessions[node].identity()) {
            self.leases.change_all(|lease| lease.record_restart(node));
        }
        if self.quarantines.restarts_seen(node) > restarts {
            self.node_restarted(now, node);
        }
        // A check that an earlier handshake has planned would come too soon after this reading.
        self.quarantines.cancel_uptime_check(node);
        // A failover marker dates its server, whatever the uptime.
        let identity = self.sessions[node].identity();
        let is_marked = identity.marker.is_some() || identity.promotion_age.is_some();
        if !is_marked
            && self.startup_remaining(now, node).is_some()
            && let Some(uptime) = identity.uptime()
        {
            self.quarantines.plan_uptime_check(node, now.after(uptime.recheck_delay()));
            let record = uptime::record_key(&self.settings.key_prefix);
            let overdue = self.cleanup_deadline(now);
            self.sessions[node].query_uptime_record(now, &record, overdue);
        }
    }

    /// Handles the second reading of the uptime of `node`. If it has not advanced, leaves a record
    /// so that later connections do not wait for it.
    pub(super) fn handle_uptime(&mut self, now: Time, node: NodeId, later: Option<Uptime>) {
        let first = self.sessions[node].identity().uptime();
        if first.zip(later).is_some_and(|(first, later)| first.is_stuck_at(later)) {
            let record = uptime::record_key(&self.settings.key_prefix);
            let overdue = self.cleanup_deadline(now);
            self.sessions[node].write_record(now, &record, uptime::RECORD_TTL, overdue);
            self.distrust_uptime(now, node);
        }
    }

    /// Ends the quarantine that the uptime of `node` has caused, because that uptime is false.
    pub(super) fn distrust_uptime(&mut self, now: Time, node: NodeId) {
        self.quarantines.end_startup(node);
        self.waiting().node_connected(now, node);
    }
}
