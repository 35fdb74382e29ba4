//! One node of each type, for lockers without an explicit node timeout.

use std::time::Duration;

use quorlock::{Builder, internal::hash_slot::slot_of, testing::Server};
use test_support::{cluster::Cluster, eager, endpoint::Endpoint, on_all, secs};

use crate::failover::fleet::{monitor, service_url};

/// The shortest TTL with which an operation waits for the maximum of 1 s.
pub const TTL: Duration = secs(20);

pub enum Node {
    Plain(Server),
    Endpoint(Box<Endpoint>),
    Sentinel { master: Server, sentinel: Box<Server> },
    Cluster(Cluster),
}

impl Node {
    pub fn plain() -> Self {
        Self::Plain(Server::start().unwrap())
    }

    pub fn endpoint() -> Self {
        Self::Endpoint(Endpoint::start().into())
    }

    pub fn sentinel() -> Self {
        let master = Server::start().unwrap();
        Self::Sentinel { sentinel: monitor(&master).into(), master }
    }

    pub fn cluster() -> Self {
        Self::Cluster(patient_cluster())
    }

    pub fn url(&self) -> String {
        match self {
            Self::Plain(server) => server.tcp_url(),
            Self::Endpoint(endpoint) => endpoint.url(),
            Self::Sentinel { sentinel, .. } => service_url(&[sentinel.port()]),
            Self::Cluster(cluster) => cluster.url(),
        }
    }

    /// Returns the server that stores the resources with the hash tag `{k}`.
    pub fn master(&self) -> &Server {
        match self {
            Self::Plain(master) | Self::Sentinel { master, .. } => master,
            Self::Endpoint(endpoint) => &endpoint.primary,
            Self::Cluster(cluster) => &cluster.servers[cluster.owner(slot_of(b"k"))],
        }
    }

    /// Makes every server close the connections of its clients.
    pub fn close_connections(&self) {
        match self {
            Self::Plain(_) | Self::Endpoint(_) => close_connections(self.master()),
            Self::Sentinel { master, sentinel } => {
                close_connections(master);
                close_connections(sentinel);
            }
            Self::Cluster(cluster) => cluster.servers.iter().for_each(close_connections),
        }
    }
}

/// Returns a builder with the default node timeout, which still connects on a busy machine.
pub fn builder(url: impl AsRef<str>) -> Builder {
    eager().node(url).ttl(TTL).connect_timeout(secs(10))
}

/// Starts three masters that do not take a stall for a failure.
pub fn patient_cluster() -> Cluster {
    let cluster = Cluster::start(3, &[]);
    cluster.configure("cluster-node-timeout", "15000");
    cluster
}

pub fn close_connections(server: &Server) {
    for kind in ["normal", "pubsub"] {
        on_all(std::slice::from_ref(server), &["CLIENT", "KILL", "TYPE", kind]);
    }
}
