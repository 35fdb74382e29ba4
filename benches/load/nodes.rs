//! The node types, and the servers behind them.

use std::time::Duration;

use quorlock::{
    internal::flush_marker,
    testing::{Answer, Server},
};
use test_support::{
    cluster::Cluster,
    eager_url,
    endpoint::{Endpoint, Relay},
};

use crate::{
    Result,
    network::{Network, ZONES},
};

#[derive(Clone, Copy, Debug)]
pub enum Nodes {
    Single,
    Three,
    /// One cluster of three masters.
    Cluster,
    /// A primary and a replica behind one address.
    Endpoint,
}

pub struct Deployment {
    /// The space-separated node URLs for the clients in each zone.
    pub zones: Vec<String>,
    network: Option<Network>,
    /// The relay of an endpoint, whose servers are the primary and then the replica.
    relay: Option<Relay>,
    pub servers: Vec<Server>,
}

/// Sums the memory of the keys that will still exist in a second, which excludes reservations. It
/// also omits the key that ends in its argument: the flush marker, of which any load leaves one.
const BYTES_SCRIPT: &str = "
    local bytes = 0
    for _, key in ipairs(redis.call('KEYS', '*')) do
        local ttl = redis.call('PTTL', key)
        if (ttl == -1 or ttl > 1000) and string.sub(key, -#ARGV[1]) ~= ARGV[1] then
            bytes = bytes + redis.call('MEMORY', 'USAGE', key, 'SAMPLES', 0)
        end
    end
    return bytes";

impl Deployment {
    pub fn start(nodes: Nodes) -> Result<Self> {
        match nodes {
            Nodes::Single => Self::standalone(1),
            Nodes::Three => Self::standalone(3),
            Nodes::Cluster => {
                let cluster = Cluster::start(3, &[]);
                // Restore the server's default, so that a stall is not taken for a failure.
                cluster.configure("cluster-node-timeout", "15000");
                Ok(Self {
                    zones: vec![eager_url(cluster.url())],
                    network: None,
                    relay: None,
                    servers: cluster.servers,
                })
            }
            Nodes::Endpoint => Ok(Self::behind(Endpoint::start())),
        }
    }

    /// Starts one server in each zone, with `round_trip` between the zones.
    pub fn in_zones(round_trip: Duration) -> Result<Self> {
        let mut nodes = Self::standalone(ZONES)?;
        let network = nodes.network.insert(Network::to_zones(&nodes.servers, round_trip)?);
        let urls = |zone| network.redis_urls(zone).iter().map(eager_url).collect::<Vec<_>>();
        nodes.zones = (0..ZONES).map(|zone| urls(zone).join(" ")).collect();
        Ok(nodes)
    }

    /// Promotes the replica of an endpoint. Connections to the former primary stay open.
    pub fn fail_over(&mut self) -> Result<()> {
        let relay = self.relay.take().ok_or("only an endpoint can fail over")?;
        let (primary, replica) = (self.servers.remove(0), self.servers.remove(0));
        let mut endpoint = Endpoint { relay, primary, replica };
        endpoint.fail_over();
        *self = Self::behind(endpoint);
        Ok(())
    }

    /// Removes the connections and keys of an earlier generator, including its unread commands.
    pub fn reset(&self) -> Result<()> {
        for server in self.masters() {
            for command in ["CLIENT KILL TYPE normal", "CLIENT KILL TYPE pubsub", "FLUSHALL"] {
                let words: Vec<_> = command.split(' ').collect();
                if let Answer::Error(error) = server.command(&words)? {
                    return Err(format!("{command}: {error}").into());
                }
            }
        }
        Ok(())
    }

    /// Returns the memory of the lasting keys on all masters.
    pub fn bytes(&self) -> Result<f64> {
        let marker = str::from_utf8(flush_marker::NAME)?;
        let bytes = |server: &Server| match server.command(&["EVAL", BYTES_SCRIPT, "0", marker])? {
            Answer::Integer(bytes) => Ok(bytes as f64),
            answer => Err(format!("cannot measure the keys: {answer:?}").into()),
        };
        self.masters().iter().map(bytes).sum()
    }

    fn masters(&self) -> &[Server] {
        if self.relay.is_some() { &self.servers[..1] } else { &self.servers }
    }

    fn behind(Endpoint { relay, primary, replica }: Endpoint) -> Self {
        let servers = vec![primary, replica];
        Self { zones: vec![eager_url(relay.url())], network: None, relay: Some(relay), servers }
    }

    fn standalone(count: usize) -> Result<Self> {
        let servers: Vec<_> = (0..count).map(|_| Ok(Server::start()?)).collect::<Result<_>>()?;
        let urls: Vec<_> = servers.iter().map(Server::tcp_url).map(eager_url).collect();
        Ok(Self { zones: vec![urls.join(" ")], network: None, relay: None, servers })
    }
}
