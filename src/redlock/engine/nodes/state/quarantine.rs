//! The quarantines of the nodes, and the commands that date a new server.

use std::time::Duration;

use super::Nodes;
use crate::{
    redlock::{
        quarantines::{Check, Quarantines},
        rules::QuarantinePolicy,
        util::NodeId,
        wire::{first_write, uptime},
    },
    types::{Time, Ttl},
};

impl Nodes {
    pub(in crate::redlock::engine) fn quarantines(&self) -> &Quarantines {
        &self.quarantines
    }

    pub(in crate::redlock::engine) fn quarantines_mut(&mut self) -> &mut Quarantines {
        &mut self.quarantines
    }

    /// Sets the TTL that a new server's quarantine covers even before the first request.
    pub fn set_default_ttl(&mut self, ttl: Ttl) {
        self.quarantines.set_default_ttl(ttl);
    }

    /// Turns off the start-up quarantine of `node`.
    pub fn skip_startup(&mut self, node: NodeId) {
        self.quarantines.skip_startup(node);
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

    /// Returns `true` if `node` is in a start-up quarantine that counts from a promotion.
    pub(crate) fn is_newly_promoted(&self, now: Time, node: NodeId) -> bool {
        self[node].identity().promotion_age.is_some() && self.startup_remaining(now, node).is_some()
    }

    /// Returns the current quarantine policy. In a cluster node, it applies to each server
    /// separately.
    pub fn quarantine_rule(&self) -> QuarantinePolicy {
        self.quarantines.rule([])
    }

    /// Records that `node` has sent input, which shows that its server still had its role.
    #[inline]
    pub(in crate::redlock::engine) fn record_input(&mut self, now: Time, node: NodeId) {
        if self[node].is_ready() {
            let known_until = self[node].role_known_until();
            self.quarantines.record_input(now.min(known_until), node);
        }
    }

    /// Records the completed handshake of `node`. Returns `true` if its server may have lost locks.
    pub(in crate::redlock::engine) fn record_handshake(&mut self, now: Time, node: NodeId) -> bool {
        let session = &self.sessions[node.index()];
        debug_assert!(session.is_ready(), "only a complete handshake identifies a server");
        debug_assert!(!session.is_cluster(), "a router quarantines its own servers");
        self.quarantines.record_handshake(now, node, session.identity())
    }

    /// Starts to test whether the uptime of a new server on `node` is true.
    pub(in crate::redlock::engine) fn test_uptime(
        &mut self,
        now: Time,
        node: NodeId,
        key_prefix: &[u8],
        overdue: Time,
    ) {
        // A check that an earlier handshake has planned would come too soon after this reading.
        self.quarantines.cancel_checks(node);
        // A failover marker dates its server, whatever the uptime.
        let identity = self[node].identity();
        let is_marked = identity.marker.is_some() || identity.promotion_age.is_some();
        if !is_marked
            && self.startup_remaining(now, node).is_some()
            && let Some(uptime) = identity.uptime()
        {
            self.quarantines.plan_check(node, Check::Uptime, now.after(uptime.recheck_delay()));
            self[node].query_uptime_record(now, &uptime::record_key(key_prefix), overdue);
        }
    }

    /// Tries to create and read the record of the first write on `node`, if that could shorten its
    /// quarantine.
    pub(in crate::redlock::engine) fn date_first_write(
        &mut self,
        now: Time,
        node: NodeId,
        key_prefix: &[u8],
        overdue: Time,
    ) {
        if self.quarantines.awaits_writes(node) && self.startup_remaining(now, node).is_some() {
            let record = first_write::key(key_prefix, self[node].identity().run_id.as_deref());
            self[node].write_record(now, &record, first_write::TTL, overdue);
            self[node].query_first_write(now, &record, overdue);
        }
    }
}
