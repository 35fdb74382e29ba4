//! The locks under comparison, and the servers that each needs.

use std::net::SocketAddr;

use quorlock::{Fencing, testing::Servers};

use crate::{
    Result,
    load::Load,
    locks::{Baton, Etcd, Lock, Postgres, Quorlock, Rslock},
    network::{NODES, Network, Topology},
};

/// The variable with PostgreSQL's connection string.
const POSTGRES: &str = "QUORLOCK_BENCH_POSTGRES";
/// The variable with etcd's client address.
const ETCD: &str = "QUORLOCK_BENCH_ETCD";

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Contender {
    Ideal,
    Postgres,
    Etcd,
    Rslock,
    Quorlock { confirmed: bool, stopped: bool },
}

/// A contender's connected workers, with its network and its Redis nodes, if it has any.
pub struct Deployment {
    pub workers: Vec<Box<dyn Lock>>,
    pub network: Network,
    /// The number of Redis nodes that are not stopped. They precede the stopped ones.
    pub running_nodes: usize,
    _servers: Servers,
}

impl Contender {
    pub const PLAIN: Self = Self::Quorlock { confirmed: false, stopped: false };
    pub const CONFIRMED: Self = Self::Quorlock { confirmed: true, stopped: false };

    /// All contenders, with their names on the command line.
    pub const ALL: [(&str, Self); 8] = [
        ("ideal", Self::Ideal),
        ("postgres", Self::Postgres),
        ("etcd", Self::Etcd),
        ("rslock", Self::Rslock),
        ("quorlock", Self::PLAIN),
        ("confirmed", Self::CONFIRMED),
        ("stopped", Self::PLAIN.with_stopped_nodes()),
        ("confirmed-stopped", Self::CONFIRMED.with_stopped_nodes()),
    ];

    /// Returns the variant of a quorlock contender that has two of its five nodes stopped.
    pub const fn with_stopped_nodes(self) -> Self {
        match self {
            Self::Quorlock { confirmed, .. } => Self::Quorlock { confirmed, stopped: true },
            other => other,
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Ideal => "ideal queue",
            Self::Postgres => "PostgreSQL",
            Self::Etcd => "etcd",
            Self::Rslock => "rslock",
            Self::Quorlock { confirmed: false, stopped: false } => "quorlock",
            Self::Quorlock { confirmed: true, stopped: false } => "quorlock, Confirmed",
            Self::Quorlock { confirmed: false, stopped: true } => "quorlock, 2 stopped",
            Self::Quorlock { confirmed: true, stopped: true } => "quorlock, Confirmed, 2 stopped",
        }
    }

    /// Returns `false` if the contender needs a server that the script has not started.
    pub fn is_available(self) -> bool {
        match self {
            Self::Postgres => std::env::var_os(POSTGRES).is_some(),
            Self::Etcd => std::env::var_os(ETCD).is_some(),
            _ => true,
        }
    }

    /// Starts new Redis nodes and a relay, and connects the clients of `load`.
    pub fn deploy(self, load: Load, topology: Topology) -> Result<Deployment> {
        let servers = Servers::start(match self {
            Self::Postgres | Self::Etcd => 0,
            Self::Ideal => 1,
            Self::Rslock | Self::Quorlock { .. } => NODES,
        })?;
        let network = match self {
            Self::Postgres => Network::to_server(Postgres::address(&std::env::var(POSTGRES)?)?)?,
            Self::Etcd => Network::to_server(std::env::var(ETCD)?.parse::<SocketAddr>()?)?,
            Self::Ideal => Network::to_nodes(&servers, Topology::Uniform)?,
            Self::Rslock | Self::Quorlock { .. } => Network::to_nodes(&servers, topology)?,
        };
        let mut workers = Vec::new();
        for client in 0..load.clients() {
            workers.extend(self.connect(client, load.workers(), &network)?);
        }
        let mut running_nodes = servers.len();
        match self {
            Self::Ideal => Baton::create(&servers[0], load.keys())?,
            Self::Quorlock { stopped: true, .. } => {
                // One node keeps running in each zone.
                running_nodes -= 2;
                servers[running_nodes..].iter().try_for_each(|server| server.pause())?;
            }
            _ => {}
        }
        Ok(Deployment { workers, network, running_nodes, _servers: servers })
    }

    /// Connects the workers of one client. Those of quorlock share a `Locker`. The others have
    /// their own connections, because a waiting request blocks a connection to a single server.
    fn connect(
        self,
        client: usize,
        workers: usize,
        network: &Network,
    ) -> Result<Vec<Box<dyn Lock>>> {
        let (address, urls) = (network.addresses(client)[0], network.redis_urls(client));
        match self {
            Self::Ideal => repeat(workers, || Baton::connect(&urls[0])),
            Self::Postgres => {
                repeat(workers, || Postgres::connect(&std::env::var(POSTGRES)?, address))
            }
            Self::Etcd => repeat(workers, || Etcd::connect(address)),
            Self::Rslock => repeat(workers, || Rslock::connect(urls.clone())),
            Self::Quorlock { confirmed, .. } => {
                let shared = Quorlock::connect(urls, confirmed.then_some(Fencing::Confirmed))?;
                repeat(workers, || Ok(shared.clone()))
            }
        }
    }
}

fn repeat<L: Lock + 'static>(
    count: usize,
    connect: impl Fn() -> Result<L>,
) -> Result<Vec<Box<dyn Lock>>> {
    (0..count).map(|_| Ok(Box::new(connect()?) as _)).collect()
}
