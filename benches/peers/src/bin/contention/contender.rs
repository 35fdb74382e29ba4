//! The locks under comparison, and the servers that each needs.

use std::time::Duration;

use quorlock::{Fencing, testing::Servers};

use crate::{
    Result,
    cell::Cell,
    locks::{Baton, Etcd, Kind, Lock, Postgres, Quorlock, Rslock},
    network::{NODES, Network},
};

/// The variable with PostgreSQL's connection string.
const POSTGRES: &str = "QUORLOCK_BENCH_POSTGRES";
/// The variable with etcd's client address.
const ETCD: &str = "QUORLOCK_BENCH_ETCD";
/// The idle time of the lease cache.
pub const IDLE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Contender {
    Ideal,
    Postgres,
    Etcd,
    Rslock,
    /// quorlock with default settings. The following variants each change one thing.
    Plain,
    /// One node, for comparison with the single servers.
    Single,
    Fenced,
    Confirmed,
    /// Two of the five nodes are stopped.
    Stopped,
    Cached,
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
    /// All contenders, with their names on the command line.
    pub const ALL: [(&str, Self); 10] = [
        ("ideal", Self::Ideal),
        ("postgres", Self::Postgres),
        ("etcd", Self::Etcd),
        ("rslock", Self::Rslock),
        ("quorlock", Self::Plain),
        ("single", Self::Single),
        ("fenced", Self::Fenced),
        ("confirmed", Self::Confirmed),
        ("stopped", Self::Stopped),
        ("cached", Self::Cached),
    ];

    pub fn title(self) -> &'static str {
        match self {
            Self::Ideal => "ideal queue",
            Self::Postgres => "PostgreSQL",
            Self::Etcd => "etcd",
            Self::Rslock => "rslock",
            Self::Plain => "quorlock",
            Self::Single => "quorlock, 1 node",
            Self::Fenced => "quorlock, fenced",
            Self::Confirmed => "quorlock, `Confirmed`",
            Self::Stopped => "quorlock, 2 stopped",
            Self::Cached => "quorlock, cached",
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

    /// Starts new Redis nodes and a relay, and connects the clients of `cell`.
    pub fn deploy(self, cell: &Cell) -> Result<Deployment> {
        let servers = Servers::start(match self {
            Self::Postgres | Self::Etcd => 0,
            Self::Ideal | Self::Single => 1,
            _ => NODES,
        })?;
        let network = match self {
            Self::Postgres => {
                Network::to_server(Postgres::address(&std::env::var(POSTGRES)?)?, cell.topology)?
            }
            Self::Etcd => Network::to_server(std::env::var(ETCD)?.parse()?, cell.topology)?,
            _ => Network::to_nodes(&servers, cell.topology)?,
        };
        let mut workers = Vec::new();
        for client in 0..cell.clients {
            workers.extend(self.connect(client, cell.workers, &network)?);
        }
        let mut running_nodes = servers.len();
        match self {
            Self::Ideal => Baton::create(&servers[0], cell.keys)?,
            Self::Stopped => {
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
            Self::Plain
            | Self::Single
            | Self::Fenced
            | Self::Confirmed
            | Self::Stopped
            | Self::Cached => {
                let idle = if self == Self::Cached { IDLE } else { Duration::ZERO };
                let locker = test_support::eager().nodes(urls).lease_cache(idle).connect()?;
                let fencing = match self {
                    Self::Fenced => Fencing::OneRoundTrip,
                    Self::Confirmed => Fencing::Confirmed,
                    _ => Fencing::Off,
                };
                let shared = Quorlock { locker, kind: Kind::Exclusive(fencing) };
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
