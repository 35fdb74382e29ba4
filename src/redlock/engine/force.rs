//! Writes and reads the record of a forced release. `lease/defence.rs` has the rule.

use super::{
    Engine, Event,
    observe::inquiry::{HolderRead, HolderTopic},
};
use crate::{
    error::LostReason,
    redlock::{
        util::{LeaseId, NodeId},
        wire::force_record,
    },
    types::Time,
};

impl Engine {
    /// Records on each connected node that an operator is about to release the lock that `token`
    /// has on `resource`. The record lasts for `ttl`.
    #[cfg(any(feature = "cli", feature = "internals"))]
    pub fn record_forced_release(
        &mut self,
        now: Time,
        resource: &[u8],
        token: &crate::Token,
        ttl: std::time::Duration,
    ) {
        let key = [&self.settings.key_prefix, resource].concat();
        let overdue = now.after(self.settings.connect_timeout);
        for session in self.nodes.sessions_mut() {
            let is_cluster_mode = session.identity().is_cluster_mode;
            if let Some(record) = force_record::key(&key, token, is_cluster_mode) {
                session.write_record(now, &record, ttl, overdue);
            }
        }
    }

    /// Reads the records of a forced release for the defending lease `id`, on the nodes that have
    /// lost its key. A node that cannot take the read now is asked when the lease next changes.
    pub(super) fn explain_loss(&mut self, now: Time, id: LeaseId) {
        let available =
            self.nodes.ids().filter(|node| self.nodes[*node].accepts_optional_commands());
        let available = available.collect();
        for node in self.leases[id].take_unexplained(available) {
            self.read_force_records(now, id, node, None);
        }
    }

    /// Reads the record for each exclusive lock whose key `name` another client has changed on
    /// `node`. The reply precedes that to the watch, so the holder's first reason is the right one.
    ///
    /// The keys of readers and permits change too often for that.
    pub(super) fn explain_change(&mut self, now: Time, node: NodeId, name: &[u8]) {
        for id in self.watches.watchers(&self.leases, name) {
            let lease = &self.leases[id];
            if lease.kind().is_exclusive()
                && lease.phase().is_held()
                && !lease.is_idle()
                && self.watches.is_foreign_change(id, node, name)
            {
                self.read_force_records(now, id, node, Some(name));
            }
        }
    }

    /// Reads the record for each key of the lease `id` on `node`, or `only` for one.
    fn read_force_records(&mut self, now: Time, id: LeaseId, node: NodeId, only: Option<&[u8]>) {
        let lease = &self.leases[id];
        let session = &mut self.nodes[node];
        let is_cluster_mode = session.identity().is_cluster_mode;
        let timeout = lease.overdue(now, self.settings.connect_timeout).since(now);
        let read = HolderRead { lease: id, node, topic: HolderTopic::ForceRecord, timeout };
        for key in lease.keys().filter(|key| only.is_none_or(|only| only == *key)) {
            if let Some(record) = force_record::key(key, lease.token(), is_cluster_mode) {
                self.inquiries.read_for_holder(now, session, &record, read);
            }
        }
    }

    /// Tells the guards of the lease `id` that its release was forced, and limits its defence.
    pub(super) fn handle_forced(&mut self, now: Time, id: LeaseId) {
        let lease = &self.leases[id];
        if lease.is_forced() || !lease.phase().excludes_others() {
            return;
        }
        if lease.phase().is_held() {
            self.lose(now, id, LostReason::Forced);
        } else if lease.is_host() {
            let lost = self.groups.lost_members(id);
            self.output.events.extend(lost.map(|lease| Event::Forced { lease }));
        } else {
            self.output.emit(Event::Forced { lease: id });
        }
        self.leases[id].limit_defence(now);
    }
}
