//! The servers that have a node's keys: itself, or the masters of a cluster, each as a node of its own.

use std::{
    borrow::Cow,
    io,
    ops::RangeInclusive,
    panic::resume_unwind,
    thread::{self, ScopedJoinHandle},
    time::Instant,
};

use super::blocking::{BlockingConnection, basic_handshake, left};
use crate::{
    config::{Address, Config, NodeConfig},
    driver::{clusters::endpoint, connect::nobodys_key},
    error::{NodeError, ProtocolError},
    redlock::{
        util::hash_slot::{is_in, name_in, slot_of, without},
        wire::{
            cluster::{
                map::{QUESTION, Shard, shards},
                probe::MIGRATING_SLOTS_MAX,
            },
            handshake::Greeting,
            key_query,
            resp::encode::command,
            server_error::ServerError,
        },
    },
};

pub(super) struct Master<'a> {
    pub(super) node: Cow<'a, NodeConfig>,
    /// What it has of a cluster.
    slots: Option<Vec<RangeInclusive<u16>>>,
}

impl Master<'_> {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.slots.as_ref().is_none_or(|slots| is_in(slots, key))
    }

    pub(super) fn is_in_cluster(&self) -> bool {
        self.slots.is_some()
    }

    /// Returns this master without the migrating slots in which test keys would be placed.
    pub(super) fn avoiding_migrations(&self, config: &Config) -> Result<Self, NodeError> {
        let node = &self.node;
        let mut slots = self.slots.clone().unwrap_or_default();
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let greeting = basic_handshake(node, config)?.within(&[]);
        let mut connection = BlockingConnection::open(node, greeting, deadline)?;
        let name = nobodys_key(config)?;
        for _ in 0..MIGRATING_SLOTS_MAX {
            let Some(key) = name_in(&slots, &name) else { break };
            connection.send(|out| command(out, &[b"GET", &key]))?;
            let error = connection.reply(key_query::value)?.err();
            if error.and_then(|error| ServerError::told(&error)) != Some(ServerError::Moved) {
                return Ok(Self { node: node.clone(), slots: Some(slots) });
            }
            slots = without(&slots, slot_of(&key));
        }
        Ok(Self { node: node.clone(), slots: Some(Vec::new()) })
    }

    /// What it is greeted with, where a node alone is greeted so.
    pub(super) fn greeting(&self, greeting: Greeting) -> Greeting {
        match &self.slots {
            Some(slots) => greeting.within(slots),
            None => greeting,
        }
    }
}

/// All that there are, as far as any of those says that are named. Nobody is asked about a node that is none of a cluster.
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
        // The last one leaves as much for the masters.
        let share = left(deadline) / u32::try_from(others + 2).unwrap_or(u32::MAX);
        match map(config, &node.led_by(seed.clone()), Instant::now() + share) {
            Ok(shards) => return shards.into_iter().map(|shard| master(node, shard)).collect(),
            Err(error) => first = first.or(Some(error)),
        }
    }
    Err(first.unwrap_or(NodeError::Timeout))
}

/// Those of a cluster that are named, as if they had nothing.
pub(super) fn named(node: &NodeConfig) -> Vec<Master<'_>> {
    let Address::Cluster(seeds) = node.address() else {
        return Vec::new();
    };
    let master = |seed: &Address| Master {
        node: Cow::Owned(node.led_by(seed.clone())),
        slots: Some(Vec::new()),
    };
    seeds.iter().map(master).collect()
}

fn master(node: &NodeConfig, Shard { master, slots }: Shard) -> Result<Master<'_>, NodeError> {
    let address = Address::told(&master.host, master.port);
    let address = address.ok_or(ProtocolError::UnexpectedReply)?;
    Ok(Master { node: Cow::Owned(node.led_by(address)), slots: Some(slots) })
}

/// What one server says of the cluster.
fn map(config: &Config, server: &NodeConfig, deadline: Instant) -> Result<Vec<Shard>, NodeError> {
    let greeting = basic_handshake(server, config)?.within(&[]);
    let mut connection = BlockingConnection::open(server, greeting, deadline)?;
    connection.expect_slot_map();
    connection.send(|out| command(out, QUESTION))?;
    let by = endpoint(server.address()).ok_or(NodeError::Connecting)?;
    let shards = connection.reply(|reply| shards(reply, &by))??;
    match shards.is_empty() {
        true => Err(NodeError::Server("CLUSTERDOWN no master has any slot".into())),
        false => Ok(shards),
    }
}

/// Why there is nothing to be said of a key that none of them has.
pub(super) fn unowned() -> NodeError {
    NodeError::Server("CLUSTERDOWN no master has its slot".into())
}

/// Asks all of them at once. The answers are in their order.
pub(super) fn each<T: Send>(
    masters: &[Master<'_>],
    ask: impl Fn(&Master<'_>) -> T + Sync,
) -> Vec<T> {
    if let [master] = masters {
        return vec![ask(master)];
    }
    thread::scope(|scope| {
        let ask = &ask;
        let begin = |master| {
            let thread = thread::Builder::new().name("quorlock-inspect".into());
            // Where there are too many threads, this one does it.
            (thread.spawn_scoped(scope, move || ask(master)), master)
        };
        let begun: Vec<_> = masters.iter().map(begin).collect();
        let answer = |(thread, master): (io::Result<ScopedJoinHandle<'_, T>>, _)| match thread {
            Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Err(_) => ask(master),
        };
        begun.into_iter().map(answer).collect()
    })
}
