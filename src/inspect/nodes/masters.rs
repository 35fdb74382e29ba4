//! Finds the servers that store a node's keys: the node itself, or the masters of a cluster.
//! Also follows the redirections of those masters.

use std::{
    borrow::Cow,
    io,
    ops::RangeInclusive,
    panic::resume_unwind,
    thread::{self, ScopedJoinHandle},
    time::Instant,
};

use crate::{
    config::{Address, Config, NodeConfig},
    error::{NodeError, ProtocolError},
    io::driver::{
        blocking::{BlockingConnection, basic_handshake, time_left},
        clusters::endpoint,
        connect::probe_key,
    },
    redlock::{
        util::hash_slot::{is_in, key_in_slots, slot_of, without},
        wire::{
            cluster::{
                endpoint::{Endpoint, Redirection},
                map::{SLOTS_COMMAND, Shard, parse_shards},
                probe::MIGRATING_SLOTS_MAX,
            },
            handshake::HandshakeConfig,
            key_query::{self, Reading},
            resp::encode::command,
            server_error::ServerError,
        },
    },
};

/// A server that stores keys of a Redlock node: one master of the cluster if the node is a Redis
/// Cluster, and otherwise the node's only master.
pub(super) struct Master<'a> {
    /// The node's configuration, with the address of this server.
    pub(super) node: Cow<'a, NodeConfig>,
    /// The server's hash slots, or `None` if the node is not a cluster.
    slots: Option<Vec<RangeInclusive<u16>>>,
}

impl Master<'_> {
    /// Returns `true` if `key` belongs on this server.
    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|slots| is_in(slots, key))
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        self.slots.is_some()
    }

    /// Returns a copy of this cluster master with a slot list from which to choose a test key.
    /// A key in a migrating hash slot would be redirected, so this method probes slots until it
    /// finds a usable one, and removes those that were redirected. The list is empty if no usable
    /// slot is found.
    pub(super) fn avoiding_migrations(&self, config: &Config) -> Result<Self, NodeError> {
        let node = &self.node;
        let mut slots = self.slots.clone().unwrap_or_default();
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let handshake = basic_handshake(node, config)?.for_slots(&[]);
        let mut connection = BlockingConnection::open(node, handshake, deadline)?;
        let name = probe_key(config)?;
        for _ in 0..MIGRATING_SLOTS_MAX {
            let Some(key) = key_in_slots(&slots, &name) else { break };
            connection.send(|out| command(out, &[b"GET", &key]))?;
            if !connection.reply(key_query::parse_value)?.is_err_and(|error| is_redirect(&error)) {
                return Ok(Self { node: node.clone(), slots: Some(slots) });
            }
            slots = without(&slots, slot_of(&key));
        }
        Ok(Self { node: node.clone(), slots: Some(Vec::new()) })
    }

    /// Adapts a node's handshake settings to this server. The handshake accesses keys, for example
    /// to test permissions. For a cluster master, those keys are renamed so that they fall into the
    /// master's own hash slots.
    pub(super) fn adapt_handshake(&self, handshake: HandshakeConfig) -> HandshakeConfig {
        match &self.slots {
            Some(slots) => handshake.for_slots(slots),
            None => handshake,
        }
    }
}

/// Returns the masters of `node`. For a cluster, requests the slot map from each seed in turn until
/// one replies. Any other node is its own master and is not contacted.
pub(super) fn masters<'a>(
    config: &Config,
    node: &'a NodeConfig,
    deadline: Instant,
) -> Result<Vec<Master<'a>>, NodeError> {
    let Address::Cluster(seeds) = node.address() else {
        return Ok(vec![Master { node: Cow::Borrowed(node), slots: None }]);
    };
    let mut first = None;
    for (seed, others) in seeds.iter().zip((0..seeds.len()).rev()) {
        // Split the remaining time between the untried seeds and the later queries to the masters.
        let share = time_left(deadline) / u32::try_from(others + 2).unwrap_or(u32::MAX);
        match map(config, &node.with_master(seed.clone()), Instant::now() + share) {
            Ok(shards) => return shards.into_iter().map(|shard| master(node, shard)).collect(),
            Err(error) => first = first.or(Some(error)),
        }
    }
    Err(first.unwrap_or(NodeError::Timeout))
}

/// Returns the configured seed addresses of a cluster, each as a [`Master`] that owns no hash
/// slots. Returns an empty list if `node` is not a cluster.
pub(super) fn seeds_as_masters(node: &NodeConfig) -> Vec<Master<'_>> {
    let Address::Cluster(seeds) = node.address() else {
        return Vec::new();
    };
    let master = |seed: &Address| Master {
        node: Cow::Owned(node.with_master(seed.clone())),
        slots: Some(Vec::new()),
    };
    seeds.iter().map(master).collect()
}

fn master(node: &NodeConfig, Shard { master, slots }: Shard) -> Result<Master<'_>, NodeError> {
    let address = Address::from_reported(&master.host, master.port);
    let address = address.ok_or(ProtocolError::UnexpectedReply)?;
    Ok(Master { node: Cow::Owned(node.with_master(address)), slots: Some(slots) })
}

/// Fetches the slot map from one server of a cluster.
fn map(config: &Config, server: &NodeConfig, deadline: Instant) -> Result<Vec<Shard>, NodeError> {
    let handshake = basic_handshake(server, config)?.for_slots(&[]);
    let mut connection = BlockingConnection::open(server, handshake, deadline)?;
    connection.expect_large_replies();
    connection.send(|out| command(out, SLOTS_COMMAND))?;
    let by = endpoint(server.address()).ok_or(NodeError::Connecting)?;
    let shards = connection.reply(|reply| parse_shards(reply, &by))??;
    match shards.is_empty() {
        true => Err(NodeError::Server("CLUSTERDOWN no master owns a slot".into())),
        false => Ok(shards),
    }
}

/// Returns the error for a key whose slot has no master.
pub(super) fn unowned() -> NodeError {
    NodeError::Server("CLUSTERDOWN no master owns the key's slot".into())
}

/// Runs `query` for all masters concurrently. The results are in the order of `masters`.
pub(super) fn on_each_master<T: Send>(
    masters: &[Master<'_>],
    query: impl Fn(&Master<'_>) -> T + Sync,
) -> Vec<T> {
    if let [master] = masters {
        return vec![query(master)];
    }
    thread::scope(|scope| {
        let query = &query;
        let spawn = |master| {
            let thread = thread::Builder::new().name("quorlock-inspect".into());
            // If spawning fails, the query runs on the calling thread below.
            (thread.spawn_scoped(scope, move || query(master)), master)
        };
        let threads: Vec<_> = masters.iter().map(spawn).collect();
        let answer = |(thread, master): (io::Result<ScopedJoinHandle<'_, T>>, _)| match thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Err(_) => query(master),
        };
        threads.into_iter().map(answer).collect()
    })
}

/// Reads `key` from the server named in `error`, or returns `error` if it is not a redirection.
pub(super) fn follow_redirect(
    config: &Config,
    master: &Master<'_>,
    masters: &[Master<'_>],
    key: &[u8],
    error: NodeError,
    deadline: Instant,
) -> Result<Reading, NodeError> {
    let Some((by, Redirection::Ask(mut to) | Redirection::Moved(mut to))) =
        parse_redirect(master, &error)
    else {
        return Err(error);
    };
    let known: Vec<_> = masters.iter().filter_map(|it| endpoint(it.node.address())).collect();
    to.resolve(&by, known.iter())?;
    let address =
        Address::from_reported(&to.host, to.port).ok_or(ProtocolError::UnexpectedReply)?;
    let node = master.node.with_master(address);
    let handshake = basic_handshake(&node, config)?.for_slots(&[]);
    let mut connection = BlockingConnection::open(&node, handshake, deadline)?;
    connection.send(|out| {
        for name in [&b"GET"[..], b"PTTL"] {
            command(out, &[b"ASKING"]);
            command(out, &[name, key]);
        }
    })?;
    connection.reply(|_| ())?;
    let value = match connection.reply(key_query::parse_value) {
        Err(error) if key_query::is_oversized(&error) => return Ok(Reading::OVERSIZED),
        value => value??,
    };
    connection.reply(|_| ())?;
    Ok(key_query::reading(value, connection.reply(key_query::parse_pttl)??))
}

/// Returns `true` if `error` is a `MOVED` or `ASK` redirection.
pub(super) fn is_redirect(error: &NodeError) -> bool {
    ServerError::from_node_error(error) == Some(ServerError::Moved)
}

/// Parses a cluster master's error as a redirection, and returns it with the master's endpoint.
pub(super) fn parse_redirect(
    master: &Master<'_>,
    error: &NodeError,
) -> Option<(Endpoint, Redirection)> {
    let NodeError::Server(text) = error else {
        return None;
    };
    let by = endpoint(master.node.address())?;
    if !master.is_in_cluster() {
        return None;
    }
    Redirection::parse(text.as_bytes(), &by).map(|redirection| (by, redirection))
}
