//! Acts on what a handshake shows about a server's restart, and reports the quarantines.

use std::time::Duration;

use crate::{
    redlock::{
        engine::Engine,
        quarantines::Check,
        request::Request,
        rules::QuarantinePolicy,
        util::NodeId,
        wire::{
            first_write,
            uptime::{self, Uptime},
        },
    },
    types::{Time, Ttl},
};

impl Engine {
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
        self.sessions[node].identity().promotion_age.is_some()
            && self.startup_remaining(now, node).is_some()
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
            self.sessions[node].flushes.record_restart();
            self.node_restarted(now, node);
        }
        // A check that an earlier handshake has planned would come too soon after this reading.
        self.quarantines.cancel_checks(node);
        // A failover marker dates its server, whatever the uptime.
        let identity = self.sessions[node].identity();
        let is_marked = identity.marker.is_some() || identity.promotion_age.is_some();
        if !is_marked
            && self.startup_remaining(now, node).is_some()
            && let Some(uptime) = identity.uptime()
        {
            self.quarantines.plan_check(node, Check::Uptime, now.after(uptime.recheck_delay()));
            let record = uptime::record_key(&self.settings.key_prefix);
            let overdue = self.cleanup_deadline(now);
            self.sessions[node].query_uptime_record(now, &record, overdue);
        }
        self.date_first_write(now, node);
        if self.is_quarantine_awaited(now, node) {
            self.quarantines.plan_contact(now, node);
        }
    }

    /// Returns `true` if a caller may be waiting for the end of the quarantine of `node`.
    fn is_quarantine_awaited(&self, now: Time, node: NodeId) -> bool {
        let is_blocked = |it: &Request| self.quarantines.remaining(now, node, it.keys()).is_some();
        self.startup_remaining(now, node).is_some() || self.requests.values().any(is_blocked)
    }

    /// Keeps the connection to `node` in use during its quarantine.
    fn keep_contact(&mut self, now: Time, node: NodeId, overdue: Time) {
        let is_awaited = self.is_quarantine_awaited(now, node);
        // A try that the quarantine has refused has no request any more, but may be repeated.
        if is_awaited || self.quarantine_remaining(now, node).is_some() {
            self.sessions[node].keep_contact(now, overdue);
        }
        if is_awaited {
            self.quarantines.plan_contact(now, node);
        }
    }

    /// Runs a `check` of `node` that is due.
    pub(in crate::redlock::engine) fn check_quarantined(
        &mut self,
        now: Time,
        node: NodeId,
        check: Check,
    ) {
        let overdue = now.after(self.settings.connect_timeout);
        match check {
            Check::Uptime => self.sessions[node].query_uptime(now, overdue),
            Check::FirstWrite => self.date_first_write(now, node),
            Check::Contact => self.keep_contact(now, node, overdue),
        }
    }

    /// Tries to create and read the record of the first write on `node`, if that could shorten its
    /// quarantine.
    fn date_first_write(&mut self, now: Time, node: NodeId) {
        if self.quarantines.awaits_writes(node) && self.startup_remaining(now, node).is_some() {
            let run_id = self.sessions[node].identity().run_id.as_deref();
            let record = first_write::key(&self.settings.key_prefix, run_id);
            let overdue = self.cleanup_deadline(now);
            self.sessions[node].write_record(now, &record, first_write::TTL, overdue);
            self.sessions[node].query_first_write(now, &record, overdue);
        }
    }

    /// Handles the `age` of the record of the first write on `node`, which is `None` while the
    /// server refuses writes.
    pub(super) fn handle_first_write(&mut self, now: Time, node: NodeId, age: Option<Duration>) {
        if let Some(age) = age {
            self.quarantines.record_writable(now, node, age);
            self.waiting().node_connected(now, node);
        } else {
            self.quarantines.plan_check(node, Check::FirstWrite, now.after(WRITE_INTERVAL));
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

/// The interval at which a locker tries to write to a new server that refuses writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
