//! One node of each type, whose keys a test can read during an outage.

use quorlock::{Builder, Locker, RestartGuard, testing::Server};
#[cfg(feature = "tls-ring")]
use test_support::authority::Authority;
use test_support::{cluster::Cluster, eventually, secs};

use crate::failover::fleet::{monitor, service_url};

#[derive(Clone, Copy, Debug)]
pub(super) enum NodeType {
    Plain,
    #[cfg(feature = "tls-ring")]
    Tls,
    Sentinel,
    Cluster,
}

pub(super) const NODE_TYPES: &[NodeType] = &[
    NodeType::Plain,
    #[cfg(feature = "tls-ring")]
    NodeType::Tls,
    NodeType::Sentinel,
    NodeType::Cluster,
];

/// A resource in the first half of a cluster's slots.
pub(super) const RESOURCE: &str = "{b}";

pub(super) struct Node {
    pub(super) url: String,
    /// The master that stores [`RESOURCE`], followed by the node's other processes.
    servers: Vec<Server>,
    #[cfg(feature = "tls-ring")]
    _authority: Authority,
}

impl Node {
    pub(super) fn start(node_type: NodeType) -> Self {
        #[cfg(feature = "tls-ring")]
        let authority = Authority::new();
        let (url, servers) = match node_type {
            NodeType::Plain => {
                let server = Server::start().unwrap();
                (server.tcp_url(), vec![server])
            }
            #[cfg(feature = "tls-ring")]
            NodeType::Tls => {
                let server = authority.server(&authority.issue(&["127.0.0.1"])).start().unwrap();
                (authority.trusted(&server.tcp_url()), vec![server])
            }
            NodeType::Sentinel => {
                let master = Server::start().unwrap();
                let sentinel = monitor(&master);
                (service_url(&[sentinel.port()]), vec![master, sentinel])
            }
            NodeType::Cluster => {
                let cluster = Cluster::patient(&Server::builder(), 2);
                (cluster.url(), cluster.servers)
            }
        };
        Self {
            url,
            servers,
            #[cfg(feature = "tls-ring")]
            _authority: authority,
        }
    }

    pub(super) fn master(&self) -> &Server {
        &self.servers[0]
    }

    pub(super) fn ports(&self) -> Vec<u16> {
        self.servers.iter().map(Server::port).collect()
    }

    /// Returns the value of the lock's key.
    pub(super) fn holder(&self) -> Option<String> {
        self.master().get(RESOURCE).unwrap()
    }

    /// Returns a builder with the default timeouts, and a TTL that outlasts the test.
    pub(super) fn builder(&self) -> Builder {
        Builder::new().node(&self.url).ttl(secs(600)).restart_guard(RestartGuard::Off)
    }
}

/// Returns a locker that has acquired and released [`RESOURCE`] once.
pub(super) fn warmed_up(builder: Builder) -> Locker {
    let locker = builder.connect_lazily().unwrap();
    use_lock(&locker);
    locker
}

/// Acquires [`RESOURCE`], and waits until all releases are confirmed.
pub(super) fn use_lock(locker: &Locker) {
    drop(locker.lock(RESOURCE).timeout(secs(30)).acquire().unwrap());
    eventually("the releases are confirmed", || locker.flush(secs(5)) == 0);
}
