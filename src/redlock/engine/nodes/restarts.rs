//! Acts on what a handshake shows about a server's restart.

use std::time::Duration;

use crate::{
    redlock::{
        engine::Engine,
        quarantines::Check,
        request::Request,
        util::NodeId,
        wire::uptime::{self, Uptime},
    },
    types::Time,
};

impl Engine {
    /// Compares the server of `node`, whose handshake is complete, with the previous one.
    pub(super) fn review_server(&mut self, now: Time, node: NodeId) {
        let restarts = self.nodes.quarantines().restarts_seen(node);
        if self.nodes.record_handshake(now, node) {
            self.leases.change_all(|lease| lease.record_restart(node));
        }
        if self.nodes.quarantines().restarts_seen(node) > restarts {
            self.nodes[node].flushes.record_restart();
            self.node_restarted(now, node);
        }
        let overdue = self.cleanup_deadline(now);
        self.nodes.test_uptime(now, node, &self.settings.key_prefix, overdue);
        self.nodes.date_first_write(now, node, &self.settings.key_prefix, overdue);
        if self.is_quarantine_awaited(now, node) {
            self.nodes.quarantines_mut().plan_contact(now, node);
        }
    }

    /// Returns `true` if a caller may be waiting for the end of the quarantine of `node`.
    fn is_quarantine_awaited(&self, now: Time, node: NodeId) -> bool {
        let is_blocked =
            |it: &Request| self.nodes.quarantines().remaining(now, node, it.keys()).is_some();
        self.nodes.startup_remaining(now, node).is_some() || self.requests.values().any(is_blocked)
    }

    /// Keeps the connection to `node` in use during its quarantine.
    fn keep_contact(&mut self, now: Time, node: NodeId, overdue: Time) {
        let is_awaited = self.is_quarantine_awaited(now, node);
        // A try that the quarantine has refused has no request any more, but may be repeated.
        if is_awaited || self.nodes.quarantine_remaining(now, node).is_some() {
            self.nodes[node].keep_contact(now, overdue);
        }
        if is_awaited {
            self.nodes.quarantines_mut().plan_contact(now, node);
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
            Check::Uptime => self.nodes[node].query_uptime(now, overdue),
            Check::FirstWrite => {
                let overdue = self.cleanup_deadline(now);
                self.nodes.date_first_write(now, node, &self.settings.key_prefix, overdue);
            }
            Check::Contact => self.keep_contact(now, node, overdue),
        }
    }

    /// Handles the `age` of the record of the first write on `node`, which is `None` while the
    /// server refuses writes.
    pub(super) fn handle_first_write(&mut self, now: Time, node: NodeId, age: Option<Duration>) {
        if let Some(age) = age {
            self.nodes.quarantines_mut().record_writable(now, node, age);
            self.waiting().node_connected(now, node);
        } else {
            self.nodes.quarantines_mut().plan_check(
                node,
                Check::FirstWrite,
                now.after(WRITE_INTERVAL),
            );
        }
    }

    /// Handles the second reading of the uptime of `node`. If it has not advanced, leaves a record
    /// so that later connections do not wait for it.
    pub(super) fn handle_uptime(&mut self, now: Time, node: NodeId, later: Option<Uptime>) {
        let first = self.nodes[node].identity().uptime();
        if first.zip(later).is_some_and(|(first, later)| first.is_stuck_at(later)) {
            let record = uptime::record_key(&self.settings.key_prefix);
            let overdue = self.cleanup_deadline(now);
            self.nodes[node].write_record(now, &record, uptime::RECORD_TTL, overdue);
            self.distrust_uptime(now, node);
        }
    }

    /// Ends the quarantine that the uptime of `node` has caused, because that uptime is false.
    pub(super) fn distrust_uptime(&mut self, now: Time, node: NodeId) {
        self.nodes.quarantines_mut().end_startup(node);
        self.waiting().node_connected(now, node);
    }
}

/// The interval at which a locker tries to write to a new server that refuses writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
