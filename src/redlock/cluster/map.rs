//! Maintains the slot map. It is refreshed when a reply shows that it is stale, and when the
//! evidence that a server is a master gets old.

use std::{ops::RangeInclusive, time::Duration};

use super::{
    Cluster, Stage,
    commands::Status,
    ids::{ServerId, Witness},
    server::Server,
};
use crate::{
    error::NodeError,
    redlock::{util::hash_slot::SLOTS, wire::cluster::map::Shard},
    types::Time,
};

// Requesting the slot map.
impl Cluster {
    /// Marks the slot map as stale and requests it, subject to the rate limit.
    pub(super) fn mark_map_stale(&mut self, now: Time) {
        self.is_map_stale = true;
        self.is_timer_stale = true;
        self.refresh_map(now);
    }

    /// Requests a new slot map if the current one is stale and the rate limit allows.
    ///
    /// Up to three servers are queried, because one may not reply. Also, a server's claim to be a
    /// master needs confirmation from another server's map.
    pub(super) fn refresh_map(&mut self, now: Time) {
        if !self.is_map_stale || now.since(self.map_requested_at) < MAP_INTERVAL_MIN {
            return;
        }
        let ready: Vec<_> =
            self.servers().filter(|id| self.servers[id.index()].can_request_map()).collect();
        // Vary the choice of servers, using the clock as a source of randomness.
        let offset = usize::try_from(now.as_nanos() >> 10).unwrap_or(0) % ready.len().max(1);
        for id in ready.iter().cycle().skip(offset).take(ready.len().min(3)) {
            self.request_map(now, *id);
        }
    }

    /// Requests the slot map from one server and restarts the rate limit.
    pub(super) fn request_map(&mut self, now: Time, id: ServerId) {
        self.servers[id.index()].request_map(now);
        self.is_map_stale = false;
        self.map_requested_at = now;
        self.is_timer_stale = true;
    }

    /// Requests the slot map from a newly connected server, while this client is still connecting
    /// to the cluster.
    ///
    /// Does nothing if two map requests are already outstanding. Otherwise it sends the request in
    /// either of these cases:
    ///
    /// - No map has arrived since this client began to connect.
    /// - Some master has not yet been named as a master by another server.
    pub(super) fn request_initial_map(&mut self, now: Time, id: ServerId) {
        let pending =
            self.servers.iter().filter(|server| server.map_pending_since().is_some()).count();
        let lacks_witness = |server: &Server| server.is_master() && server.witnessed_at.is_none();
        if pending < 2
            && (self.map_received_at < self.opened_at || self.servers.iter().any(lacks_witness))
        {
            self.request_map(now, id);
        }
    }

    /// Returns when to request a new slot map, or `None` if the current one is not stale or no
    /// server can be queried.
    pub(super) fn next_map_request(&self) -> Option<Time> {
        let is_due = self.is_map_stale && self.servers.iter().any(Server::can_request_map);
        is_due.then(|| self.map_requested_at.after(MAP_INTERVAL_MIN))
    }
}

// Applying the slot map.
impl Cluster {
    /// Applies the slot map that the server `witness.by` has returned.
    ///
    /// While this client is still connecting to the cluster, an invalid or empty map is an error.
    /// Afterwards such a map is ignored. So is any map from a server that is not known to be a
    /// master.
    pub(super) fn apply_map(
        &mut self,
        now: Time,
        witness: Witness,
        shards: Result<Vec<Shard>, NodeError>,
    ) -> Result<(), NodeError> {
        self.is_timer_stale = true;
        // A replaced master that is cut off would keep claiming its slots.
        let sender = &self.servers[witness.by.index()];
        if self.is_open() && !sender.is_master() && sender.witnessed_at.is_none() {
            return Ok(());
        }
        let shards = match shards {
            Ok(shards) if !shards.is_empty() => shards,
            // Keep using the current map until a valid one arrives.
            _ if self.is_open() => {
                self.is_map_stale = true;
                return Ok(());
            }
            Ok(_) => return Err(NodeError::Server("CLUSTERDOWN no master owns a slot".into())),
            Err(error) => return Err(error),
        };
        self.map_received_at = now;
        self.assign_slots(now, witness, &shards);
        if let Stage::Discovering { .. } = self.stage {
            let until = Some(now.after(self.settings.connect_timeout / 2));
            self.stage = Stage::Connecting { until };
            self.candidates.clear();
        }
        self.close_unused(now);
        self.start_survey(now, witness.by);
        self.servers().for_each(|id| self.reconcile_record(now, id));
        if self.is_open() {
            self.send_waiting(now);
        }
        Ok(())
    }

    /// Replaces the slot assignment with `shards`, and connects to new masters.
    fn assign_slots(&mut self, now: Time, witness: Witness, shards: &[Shard]) {
        let ids: Vec<_> = shards.iter().map(|shard| self.server_at(now, &shard.master)).collect();
        for (shard, id) in shards.iter().zip(&ids) {
            if !self.servers[id.index()].is_master() {
                let mut before = shard.slots.iter().filter_map(|slots| self.owner(*slots.start()));
                let is_replacement = before.any(|owner| !ids.contains(&owner));
                self.servers[id.index()].history.is_replacement = is_replacement;
            }
        }
        self.owners.clear();
        self.owners.resize(SLOTS.into(), ServerId::NONE);
        for (shard, id) in shards.iter().zip(&ids) {
            self.set_slots(*id, &shard.slots);
            for slots in &shard.slots {
                self.owners[usize::from(*slots.start())..=usize::from(*slots.end())].fill(*id);
            }
        }
        self.servers().filter(|id| !ids.contains(id)).for_each(|id| self.set_slots(id, &[]));
        // A replica is no witness, because it may be cut off together with its master.
        if ids.contains(&witness.by) {
            // A cluster's only master has no other master to vouch for it, so it may vouch for
            // itself.
            let by = if ids.len() == 1 { ServerId::NONE } else { witness.by };
            ids.iter().for_each(|id| self.record_witness(*id, Witness { by, ..witness }));
        }
        self.mark_detoured();
    }

    /// Sets the hash slots that one server owns.
    ///
    /// If `slots` is empty, the server is no longer a master. This then forgets that other servers
    /// named it as a master, and discards the cached copy of its slot record.
    fn set_slots(&mut self, id: ServerId, slots: &[RangeInclusive<u16>]) {
        let server = &mut self.servers[id.index()];
        if server.slots == slots {
            return;
        }
        server.slots = slots.into();
        server.probe.set_slots(slots, self.settings.handshake.marker.as_deref());
        if slots.is_empty() {
            self.is_interrupted = true;
            server.has_master_handshake = false;
            server.witnessed_at = None;
            server.history.forget_record();
        }
    }

    /// Records that the server `witness.by` has named the server `id` as a master. A server's
    /// report about itself is ignored.
    pub(super) fn record_witness(&mut self, id: ServerId, witness: Witness) {
        if id != witness.by {
            let server = &mut self.servers[id.index()];
            server.witnessed_at = server.witnessed_at.max(Some(witness.requested_at));
        }
    }

    /// Closes the connections to servers that are not masters and are no longer needed.
    fn close_unused(&mut self, now: Time) {
        for id in self.servers() {
            let server = &self.servers[id.index()];
            let is_ready = server.is_ready();
            let is_idle = server.is_idle();
            // Once the router is open, a connection attempt is left to finish because it was
            // started for a command. Before that it served discovery, which is now complete.
            let can_close = is_ready && is_idle || !is_ready && self.stage != Stage::Open;
            if can_close && !server.is_master() && !self.commands.involves(id) {
                self.disconnect(now, id);
            }
        }
    }

    /// Reassigns `slot` to the server `to` after its owner has replied with `MOVED`.
    pub(super) fn moved(&mut self, now: Time, slot: u16, to: ServerId) {
        if let Some(owner) = self.owners.get_mut(usize::from(slot)) {
            *owner = to;
        }
        if !self.servers[to.index()].is_master() {
            self.is_interrupted = true;
            self.mark_map_stale(now);
        }
        self.mark_detoured();
    }

    /// Finds the commands that are outstanding at a server that does not own their hash slot. They
    /// may be redirected, so later commands for the same slot are made to wait for them.
    fn mark_detoured(&mut self) {
        for number in self.commands.numbers() {
            if let Status::Sent(route) = self.commands.get(number).status
                && self.owner(route.slot) != Some(route.server())
            {
                self.commands.set_detoured(number, true);
            }
        }
    }

    /// Returns the owner of `slot` according to the slot map and later `MOVED` replies.
    pub(super) fn owner(&self, slot: u16) -> Option<ServerId> {
        self.owners.get(usize::from(slot)).copied().filter(|owner| *owner != ServerId::NONE)
    }
}

/// The shortest interval between refreshes of a stale slot map. It is long compared with the
/// server's cost of producing a map and short compared with a failover.
///
/// Two kinds of map request are exempt: those made while first connecting to the cluster, and those
/// made to update a master's slot record.
const MAP_INTERVAL_MIN: Duration = Duration::from_millis(100);
