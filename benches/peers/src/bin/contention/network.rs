//! The simulated network: the zone of each client and node, and the delay between them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use quorlock::testing::Server;

use crate::{
    Result,
    relay::{Relay, Route},
    support::samples::Samples,
};

/// The number of nodes of a Redlock contender.
pub const NODES: usize = 5;
/// The round trip between zones.
pub const FAR: Duration = Duration::from_millis(2);
/// The round trip within a zone.
pub const NEAR: Duration = Duration::from_micros(400);
pub const ZONES: usize = 3;

#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Topology {
    /// Clients and servers are assigned to the zones in rotation.
    Zones,
    /// Every client is [`FAR`] from every server.
    Uniform,
}

impl Topology {
    fn round_trip(self, zone: usize, server: usize, far: Duration) -> Duration {
        if self == Self::Zones && server % ZONES == zone { NEAR } else { far }
    }
}

/// A relay with one route from each zone to each server.
pub struct Network {
    relay: Relay,
    servers: usize,
}

impl Network {
    /// Starts a network to Redis nodes, which counts their commands.
    pub fn to_nodes(servers: &[Server], topology: Topology) -> Result<Self> {
        match topology {
            Topology::Zones => Self::to_zones(servers, FAR),
            Topology::Uniform => Self::start(&addresses(servers), true, |_, _| FAR),
        }
    }

    /// Starts a network to Redis nodes in zones that are `far` apart.
    pub fn to_zones(servers: &[Server], far: Duration) -> Result<Self> {
        let round_trip = |zone, node| Topology::Zones.round_trip(zone, node, far);
        Self::start(&addresses(servers), true, round_trip)
    }

    /// Starts a network to a single server that does not use the Redis protocol.
    pub fn to_server(server: SocketAddr, topology: Topology) -> Result<Self> {
        Self::start(&[server], false, |zone, node| topology.round_trip(zone, node, FAR))
    }

    /// Starts the relay. `round_trip` takes the indices of a zone and of a server.
    fn start(
        servers: &[SocketAddr],
        is_redis: bool,
        round_trip: impl Fn(usize, usize) -> Duration,
    ) -> Result<Self> {
        let mut routes = Vec::new();
        for zone in 0..ZONES {
            for (index, &server) in servers.iter().enumerate() {
                routes.push(Route { server, round_trip: round_trip(zone, index), is_redis });
            }
        }
        Ok(Self { relay: Relay::start(routes)?, servers: servers.len() })
    }

    /// Returns the address at which `client` reaches each server.
    pub fn addresses(&self, client: usize) -> &[SocketAddr] {
        &self.relay.addresses()[client % ZONES * self.servers..][..self.servers]
    }

    pub fn redis_urls(&self, client: usize) -> Vec<String> {
        self.addresses(client).iter().map(|address| format!("redis://{address}")).collect()
    }

    /// Returns the mean number of commands that clients have sent to each of the first `nodes`
    /// nodes.
    pub fn commands_per_node(&self, nodes: usize) -> f64 {
        let routes = (0..ZONES * self.servers).filter(|route| route % self.servers < nodes);
        routes.map(|route| self.relay.commands(route)).sum::<u64>() as f64 / nodes.max(1) as f64
    }

    /// Returns how late the relay forwarded each chunk since the previous call.
    pub fn take_lateness(&self) -> Samples {
        self.relay.take_lateness()
    }
}

fn addresses(servers: &[Server]) -> Vec<SocketAddr> {
    servers.iter().map(|server| (Ipv4Addr::LOCALHOST, server.port()).into()).collect()
}
