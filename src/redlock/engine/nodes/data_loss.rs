//! Handles a flush as one event of its node. `rules/flush.rs` has the rules, and `upkeep.rs` checks
//! the single locks afterwards.

use crate::{
    config::RestartGuard,
    error::NodeError,
    redlock::{
        engine::Engine,
        rules::flush::{DataLoss, moment, prolonged_pause, renewal_delay},
        util::{LeaseId, NodeId},
        wire::flush_marker::{Creation, Marker},
    },
    types::Time,
};

impl Engine {
    /// Handles the notice that a database of `node` was flushed.
    pub(super) fn handle_flush_notice(&mut self, now: Time, node: NodeId) {
        if self.settings.restart_guard == RestartGuard::Off {
            return self.upkeep.plan_sweep(node);
        }
        let is_defending = self.settings.repair && self.leases.is_holding();
        let session = &mut self.nodes[node];
        // A distant holder has no time to read the marker first, so the server compares it.
        if is_defending && let Some(intact) = session.flushes.marker() {
            let pause = prolonged_pause(session.distance(), self.leases.used());
            let intact = (!session.is_cluster()).then_some(intact);
            session.prolong_flush_pause(now, self.random.id(), pause, intact);
        }
        if !session.suspect_flush(now) {
            session.flushes.pause(now.after(moment(session.distance(), true)));
            self.node_lost_data(now, node, DataLoss::Flush);
        }
    }

    /// Reports that the router of the cluster `node` has found a master flushed.
    pub fn handle_cluster_flush(&mut self, now: Time, node: NodeId) {
        self.step(now, |engine| engine.handle_flush_notice(now, node));
    }

    /// Reports that a master of the cluster `node` may have been flushed as late as `flushed_at`,
    /// before this client could notice that. The node must be ready.
    pub fn handle_earlier_flush(&mut self, node: NodeId, flushed_at: Time) {
        if self.is_wary(node) {
            let session = &mut self.nodes[node];
            session.flushes.pause(flushed_at.after(session.flush_moment()));
        }
    }

    /// Returns `true` if this client allows for a flush of `node` from before it has connected.
    fn is_wary(&self, node: NodeId) -> bool {
        let guard = self.nodes.quarantines().guard(node);
        !matches!(guard, RestartGuard::AfterChange | RestartGuard::Off)
    }

    /// Handles a reading of the flush marker of `node`.
    pub(super) fn handle_marker(&mut self, now: Time, node: NodeId, marker: Marker) {
        let is_wary = self.is_wary(node);
        let session = &mut self.nodes[node];
        let was_suspected = session.flushes.is_suspected();
        let finding = session.record_flush_marker(now, marker, is_wary);
        if finding.needs_write {
            let pause = session.flushes.pause_end(now).map_or_default(|end| end.since(now));
            session.write_flush_marker(now, self.random.id(), pause);
        }
        if let Some(loss) = finding.loss {
            self.node_lost_data(now, node, loss);
        } else if was_suspected {
            // A server forgets the tracked keys of all databases when it flushes one.
            self.upkeep.plan_sweep(node);
        }
    }

    /// Handles the reply of `node` to the creation of its flush marker.
    pub(super) fn handle_marker_creation(&mut self, now: Time, node: NodeId, creation: Creation) {
        if self.nodes[node].record_marker_creation(now, creation) {
            self.node_lost_data(now, node, DataLoss::Partial);
        }
    }

    /// Stops relying on the earlier grants of `node`, and starts to check the held locks there.
    fn node_lost_data(&mut self, now: Time, node: NodeId, loss: DataLoss) {
        let attempts: Vec<_> = self.requests.values().filter_map(|it| it.lease()).collect();
        for id in attempts {
            self.leases[id].revoke_grant(node, NodeError::Flushed);
        }
        self.withdraw_offers_on(now, node);
        self.begin_recovery(now, node, loss);
    }

    /// Keeps `node` paused until the held locks, if any, are back on it.
    pub(super) fn begin_recovery(&mut self, now: Time, node: NodeId, loss: DataLoss) {
        if self.leases.is_holding() {
            self.upkeep.begin_recovery(now, node, self.leases.slots(), loss);
            self.upkeep.review_memory(now, node, &mut self.nodes[node]);
        }
    }

    /// Asks all clients to leave the flushed `node` alone for a while. Returns when to repeat that.
    ///
    /// This client keeps the pause for itself only while it `is_sweeping`. After that, a node that
    /// rejects writes should fail its requests rather than postpone them.
    pub(super) fn prolong_pause(&mut self, now: Time, node: NodeId, is_sweeping: bool) -> Time {
        let session = &mut self.nodes[node];
        let pause = prolonged_pause(session.distance(), self.leases.used());
        if self.settings.repair {
            session.prolong_flush_pause(now, self.random.id(), pause, None);
            if is_sweeping {
                session.flushes.pause(now.after(pause));
            }
        }
        now.after(renewal_delay(pause))
    }

    /// Makes the watch of the lock `id` read `node`, even if it has not started yet. Returns `false`
    /// if the lease needs no watch.
    pub(super) fn check_on(&mut self, id: LeaseId, node: NodeId) -> bool {
        let Some(lease) = self.leases.get(id).filter(|it| it.phase().excludes_others()) else {
            return false;
        };
        if lease.is_supervised() && lease.link().is_none() && !lease.is_idle() {
            self.watch_for_deletion(id);
        }
        self.leases.mark(id);
        self.watches.doubt(id, node)
    }
}
