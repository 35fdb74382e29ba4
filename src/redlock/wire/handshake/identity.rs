//! Who a server says that it is, and whether that is an independent master.

use super::refusal::{Refusal, config, server};
use crate::redlock::wire::failover::marker::Marker;

/// Which server process answered. One that was restarted has a new `run_id`.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Identity {
    pub run_id: Option<Box<str>>,
    /// What masters have in common that copy each other.
    pub replication_id: Option<Box<str>>,
    pub uptime_secs: Option<u64>,
    /// Whether it keeps an append-only file. Asked only where it matters.
    pub persisted: bool,
    /// Whether it throws keys away when its memory is full.
    pub evicts: bool,
    /// Which run of it is the node's master, where that fails over from one server to another.
    pub marker: Option<Marker>,
    /// Whether keys have slots there, so that those of one command must be in the same.
    pub has_slots: bool,
}

impl Identity {
    /// Whether a restart of the server can be told by it.
    pub fn is_told(&self) -> bool {
        self.run_id.is_some() || self.uptime_secs.is_some()
    }

    /// Takes in the reply to an `INFO` of one section. Says what speaks against the server, if anything does: a `late` word
    /// if it is a replica though others say that it is the master.
    pub(super) fn read(&mut self, info: &str, late: Option<&str>) -> Option<Refusal> {
        let mut refusal = None;
        let mut limited = false;
        let (mut is_replica, mut takes_writes) = (false, true);
        let mut refuse = |reason| {
            refusal.get_or_insert(reason);
        };
        for (field, value) in info.lines().filter_map(|line| line.split_once(':')) {
            match field {
                "run_id" => self.run_id = Some(value.into()),
                "uptime_in_seconds" => self.uptime_secs = value.parse().ok(),
                // In this order, in every version.
                "maxmemory" => limited = value != "0",
                "maxmemory_policy" => self.evicts = limited && value != "noeviction",
                "aof_enabled" => self.persisted = value == "1",
                // Valkey has its own name for it.
                "redis_mode" | "server_mode" => self.has_slots = value == "cluster",
                "master_replid" => {
                    // All zeros where there is no replication.
                    let is_told = value.bytes().any(|digit| digit != b'0');
                    self.replication_id = is_told.then(|| value.into());
                }
                // KeyDB's: two of them take writes, and copy them to each other.
                "role" if value == "active-replica" => {
                    refuse(config("an active replica: not an independent master"));
                }
                "role" => is_replica = value != "master",
                "slave_read_only" => takes_writes = value != "1",
                _ => {}
            }
        }
        // One that takes no writes votes for nothing, and may be a master by the next command.
        match late {
            _ if !is_replica => {}
            Some(late) => refuse(server(late)),
            None if takes_writes => {
                refuse(server("a replica that takes writes: not an independent master"));
            }
            None => self.replication_id = None,
        }
        refusal
    }
}
