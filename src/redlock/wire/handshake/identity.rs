//! The identity that a server reports in `INFO`, and the check that it is an independent master.

use std::time::Duration;

use super::{
    Exposure,
    refusal::{Refusal, config, server},
};
use crate::redlock::wire::{
    failover::{marker::Marker, replication::Replication},
    uptime::{Uptime, YOUTH},
};

/// The identity and relevant settings of the server process that answered a handshake.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Identity {
    /// The server's `run_id`, which changes at every restart.
    pub run_id: Option<Box<str>>,
    /// The server's `master_replid`. Servers with the same ID share a replication history, so they
    /// are not independent. `None` if the server reports none or is a read-only replica.
    pub replication_id: Option<Box<str>>,
    pub uptime_secs: Option<u64>,
    /// The server's wall clock in microseconds when it reported that uptime.
    pub clock_micros: Option<u64>,
    pub exposure: Exposure,
    /// Whether the append-only file is enabled. The handshake checks this only if the client is
    /// configured to trust restarted servers that persist their data.
    pub persisted: bool,
    /// Whether the server evicts keys when its memory is full.
    pub evicts: bool,
    /// The contents of the failover marker. `None` if the handshake did not read it, as for a node
    /// that does not fail over. On a Redis Cluster, the markers are read outside the handshake.
    pub marker: Option<Marker>,
    pub replication: Replication,
    /// A lower bound on the time since the server of a plain node was promoted. `None` if it was
    /// not, or if the user cannot use the failover marker.
    pub promotion_age: Option<Duration>,
    /// Whether the marker script has succeeded on a plain node.
    pub can_use_plain_marker: bool,
    /// Whether a script's keys must share a hash slot, because the server is in cluster mode or is
    /// the proxy of a sharded database.
    pub is_cluster_mode: bool,
    /// Whether `SET NX` treats a key of another type as absent and replaces it, as Kvrocks does.
    pub replaces_other_types: bool,
}

impl Identity {
    /// Returns `true` if the server has reported a run ID or uptime, which reveal a restart.
    pub fn can_detect_restart(&self) -> bool {
        self.run_id.is_some() || self.uptime_secs.is_some()
    }

    /// Returns `true` if the server has started or was promoted so recently that it may have a
    /// start-up quarantine.
    pub(crate) fn is_young_master(&self) -> bool {
        let age = self.promotion_age.or_else(|| self.uptime_secs.map(Duration::from_secs));
        !self.replication.is_replica && age.is_some_and(|age| age <= YOUTH)
    }

    /// Returns the identity that the text of an `INFO` reply shows.
    pub(in crate::redlock::wire) fn of(info: &str) -> Self {
        let mut identity = Self::default();
        identity.read(info, None);
        identity
    }

    pub(crate) fn uptime(&self) -> Option<Uptime> {
        Some(Uptime { secs: self.uptime_secs?, clock_micros: self.clock_micros })
    }

    /// Records the reply of the marker script on a plain node.
    pub(super) fn record_plain_marker(&mut self, marker: &Marker) {
        self.can_use_plain_marker = true;
        if marker.is_successor || self.replication.is_promoted() {
            self.promotion_age = Some(marker.age);
        }
    }

    /// Records the fields in one section of an `INFO` reply. Returns a reason to fail the handshake
    /// if the server cannot serve as a Redlock node.
    ///
    /// If `replica_error` is given, any replica is refused with that text. Otherwise only replicas
    /// that accept writes are refused.
    pub(super) fn read(&mut self, info: &str, replica_error: Option<&str>) -> Option<Refusal> {
        let mut refusal = None;
        // Redis Cloud has a memory limit, but does not report it.
        let mut limited = true;
        let mut has_role = false;
        let mut takes_writes = true;
        self.replication.read(info);
        let mut refuse = |reason| {
            refusal.get_or_insert(reason);
        };
        for (field, value) in info.lines().filter_map(|line| line.split_once(':')) {
            match field {
                "run_id" => self.run_id = Some(value.into()),
                "uptime_in_seconds" => self.uptime_secs = value.parse().ok(),
                "server_time_usec" => self.clock_micros = value.parse().ok(),
                // Every server version lists `maxmemory` before `maxmemory_policy`.
                "maxmemory" => limited = value != "0",
                "maxmemory_policy" => self.evicts = limited && value != "noeviction",
                "kvrocks_version" => self.replaces_other_types = true,
                "aof_enabled" => self.persisted = value == "1",
                // Valkey calls the field `server_mode`.
                "redis_mode" | "server_mode" if value == "sentinel" => {
                    refuse(config(
                        "the server is a sentinel; use redis+sentinel://HOST:PORT/SERVICE",
                    ));
                }
                "redis_mode" | "server_mode" => self.is_cluster_mode = value == "cluster",
                // KeyDB's active replicas accept writes and replicate them to each other.
                "role" if value == "active-replica" => {
                    refuse(config("the server is an active replica, not an independent master"));
                }
                "role" => has_role = true,
                "slave_read_only" => takes_writes = value != "1",
                _ => {}
            }
        }
        // A read-only replica is accepted: it grants no locks and may be promoted at any time.
        match replica_error {
            _ if !has_role || !self.replication.is_replica => {}
            Some(replica_error) => refuse(server(replica_error)),
            None if takes_writes => {
                refuse(server("the server is a writable replica, not an independent master"));
            }
            None => {}
        }
        self.replication_id =
            if self.replication.is_replica { None } else { self.replication.id().map(Box::from) };
        refusal
    }
}
