//! One TLS node of each type.

use quorlock::testing::Server;
use test_support::{
    authority::{Authority, has_tls},
    cluster::Cluster,
    fleet::sentinel,
};

pub(crate) struct Deployment {
    pub(crate) authority: Authority,
    scheme: &'static str,
    path: &'static str,
    /// The masters. A Sentinel service has its sentinel before them.
    pub(crate) servers: Vec<Server>,
}

impl Deployment {
    pub(crate) fn plain() -> Self {
        let authority = Authority::new();
        let server = authority.server(&authority.issue(&["127.0.0.1"])).start().unwrap();
        Self { authority, scheme: "rediss", path: "", servers: vec![server] }
    }

    /// Starts a sentinel that reports its master at the port that `announce` returns for it.
    pub(crate) fn sentinel(announce: impl FnOnce(&Server) -> u16) -> Option<Self> {
        let authority = Authority::new();
        let issued = authority.issue(&["127.0.0.1"]);
        // A sentinel always runs the server under test, so the system's server cannot stand in.
        if !has_tls(&issued.cert, &issued.key, &authority.ca()) {
            println!("skipped: this server was built without TLS");
            return None;
        }
        let server = authority.server(&issued).config("tls-replication", "yes");
        let master = server.clone().start().unwrap();
        let sentinel = sentinel(server).start().unwrap();
        let port = announce(&master).to_string();
        sentinel.command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
        sentinel.command(&["SENTINEL", "SET", "svc", "down-after-milliseconds", "600000"]).unwrap();
        let servers = vec![sentinel, master];
        Some(Self { authority, scheme: "rediss+sentinel", path: "/svc", servers })
    }

    pub(crate) fn cluster(masters: usize) -> Self {
        let authority = Authority::new();
        let server = authority.server(&authority.issue(&["127.0.0.1"]));
        let servers = Cluster::patient(&server.config("tls-cluster", "yes"), masters).servers;
        Self { authority, scheme: "rediss+cluster", path: "", servers }
    }

    /// Returns the node's URL, in which the first server has the given `port`.
    pub(crate) fn url_at(&self, port: u16) -> String {
        self.authority.trusted(&format!("{}://127.0.0.1:{port}{}", self.scheme, self.path))
    }

    pub(crate) fn url(&self) -> String {
        self.url_at(self.servers[0].port())
    }
}
