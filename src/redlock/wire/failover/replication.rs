//! A server's role and replication IDs, which reveal a promotion on every type of node.

use smallvec::SmallVec;

/// The command whose reply [`Replication::read`] parses.
pub const COMMAND: &[&[u8]] = &[b"INFO", b"replication"];

/// The fields of `INFO replication` that identify a server's period as the master.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Replication {
    pub is_replica: bool,
    /// `master_replid`, or empty. It changes at every promotion and restart, but also when the
    /// server creates or frees its replication backlog.
    id: SmallVec<u8, 40>,
    /// `master_replid2`, or empty. A promotion sets it, and freeing the backlog resets it to zeros.
    previous_id: SmallVec<u8, 40>,
    has_backlog: bool,
    pub has_replicas: bool,
    /// Whether `INFO server` has a `run_id`.
    pub has_run_id: bool,
}

impl Replication {
    /// Records the fields in the text of an `INFO` reply.
    pub fn read(&mut self, info: &str) {
        for (field, value) in info.lines().filter_map(|line| line.split_once(':')) {
            match field {
                "role" => self.is_replica = value != "master",
                "master_replid" => self.id = value.as_bytes().into(),
                "master_replid2" => self.previous_id = value.as_bytes().into(),
                "repl_backlog_active" => self.has_backlog = value != "0",
                "connected_slaves" => self.has_replicas = value != "0",
                "run_id" => self.has_run_id = true,
                _ => {}
            }
        }
    }

    /// Returns `master_replid`, unless the server reports none or only zeros.
    pub fn id(&self) -> Option<&str> {
        if is_set(&self.id) { std::str::from_utf8(&self.id).ok() } else { None }
    }

    /// Returns `master_replid` if the server reports neither `run_id` nor `master_replid2`. It then
    /// takes the place of the run ID: Dragonfly chooses it at its start, and keeps it when
    /// promoted.
    pub fn sole_id(&self) -> Option<&str> {
        if self.has_run_id || self.reports_promotions() { None } else { self.id() }
    }

    /// Returns `true` if the server reports `master_replid2`, even as zeros.
    pub fn reports_promotions(&self) -> bool {
        !self.previous_id.is_empty()
    }

    /// Returns `true` if the [sole ID](Self::sole_id) shows another master than `earlier`.
    pub fn replaces(&self, earlier: &Self) -> bool {
        match (self.sole_id(), earlier.sole_id()) {
            (Some(id), Some(known)) => !self.is_replica && !earlier.is_replica && id != known,
            _ => false,
        }
    }

    /// Returns `true` if the server is a master that has been a replica. It forgets that after
    /// `repl-backlog-ttl` without replicas of its own.
    pub fn is_promoted(&self) -> bool {
        !self.is_replica && is_set(&self.previous_id)
    }

    /// Returns `true` if the server has been promoted since the node reported `earlier`.
    ///
    /// A new sole ID can also mean a restart. It counts unless neither server has a replica.
    pub fn is_promoted_since(&self, earlier: &Self) -> bool {
        if self.replaces(earlier) {
            return earlier.has_replicas || self.has_replicas;
        }
        !self.is_replica && (earlier.is_replica || self.is_promoted() && self.id != earlier.id)
    }

    /// Returns `true` if the server takes part in replication, so that a failover is possible.
    pub fn is_replicated(&self) -> bool {
        self.is_replica || self.has_replicas || self.has_backlog || self.is_promoted()
    }

    /// Formats this server's IDs as `INFO` fields, for a marker script that may not call `INFO`.
    ///
    /// `run_id` is included only if there is no replication ID. The client reads it once per
    /// connection, so it is outdated if a proxy has switched servers and kept the connection open.
    pub fn describe(&self, run_id: Option<&str>) -> Vec<u8> {
        let run_id = if self.id().is_none() { run_id.unwrap_or_default() } else { "" };
        let fields: [&[u8]; 6] = [
            b"run_id:",
            run_id.as_bytes(),
            b" master_replid:",
            &self.id,
            b" master_replid2:",
            &self.previous_id,
        ];
        fields.concat()
    }
}

fn is_set(id: &[u8]) -> bool {
    id.iter().any(|digit| *digit != b'0')
}
