//! The replicated servers behind one node, and their usage counters.

use std::{
    ops::{AddAssign, Sub},
    time::Duration,
};

use quorlock::{internal::hash_slot::slot_of, testing::Server};
use test_support::{cluster::Cluster, endpoint::Endpoint};

use crate::{
    Result,
    locks::resource,
    support::usage::{info, server_cpu},
};

/// The number of masters in a cluster.
pub const MASTERS: usize = 3;

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Layout {
    /// One master with a replica.
    Single,
    /// A cluster of [`MASTERS`] masters, each with a replica.
    Cluster,
}

pub struct Node {
    /// The URL for a `Locker`.
    pub url: String,
    masters: Vec<Server>,
    /// The index of the master that stores the first lock.
    owner: usize,
    _replicas: Vec<Server>,
}

impl Node {
    /// Starts the servers, and waits until the replicas follow their masters.
    pub fn start(layout: Layout) -> Self {
        match layout {
            Layout::Single => {
                // Clients connect directly, without the endpoint's relay.
                let Endpoint { primary, replica, .. } = Endpoint::start();
                let url = primary.tcp_url();
                Self { url, masters: vec![primary], owner: 0, _replicas: vec![replica] }
            }
            Layout::Cluster => {
                let cluster = Cluster::start(MASTERS, &Vec::from_iter(0..MASTERS));
                // The server's default keeps a stall from causing a failover.
                cluster.configure("cluster-node-timeout", "15000");
                let url = cluster.url();
                let owner = cluster.owner(slot_of(resource(0).as_bytes()));
                let mut masters = cluster.servers;
                let replicas = masters.split_off(MASTERS);
                Self { url, masters, owner, _replicas: replicas }
            }
        }
    }

    /// Returns the master that stores the first lock.
    pub fn owner(&self) -> &Server {
        &self.masters[self.owner]
    }

    /// Returns the total usage of the masters since they started. Fails if one has lost its
    /// replica, because replication is part of the cost.
    pub fn usage(&self) -> Result<Usage> {
        let cpu = server_cpu(&self.masters).map_err(|error| error.to_string())?;
        let mut replicated = 0.0;
        for master in &self.masters {
            let fields = info(master, "replication", ["connected_slaves:", "master_repl_offset:"]);
            let [replicas, offset] = fields.map_err(|error| error.to_string())?;
            if replicas < 1.0 {
                return Err("a master has no replica".into());
            }
            replicated += offset;
        }
        Ok(Usage { cpu, replicated })
    }
}

#[derive(Clone, Copy, Default)]
pub struct Usage {
    pub cpu: Duration,
    /// The bytes in the replication stream.
    pub replicated: f64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.cpu += other.cpu;
        self.replicated += other.replicated;
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let cpu = self.cpu.saturating_sub(other.cpu);
        Self { cpu, replicated: self.replicated - other.replicated }
    }
}
