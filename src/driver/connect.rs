//! From a configuration to a driver that has a quorum of nodes.

use std::{io, sync::Arc, time::Duration};

use smallvec::SmallVec;

use super::{
    Driver, clock,
    clusters::{Clusters, endpoint},
    files::{Login, clients},
    link::Place,
    sentinels,
};
use crate::{
    config::{Address, Config, NodeConfig, RestartGuard},
    error::{Attempt, ConnectError, NodeError, Vote},
    redlock::{
        cluster::{self, Cluster},
        engine::{Engine, Room, Settings},
        rules::{quorum::Verdict, restart::LEFT_WITHIN},
        wire::{failover::marker::MARKER, handshake::Greeting},
    },
    types::{time::Time, token::Token, ttl::Ttl},
};

/// The nodes' names, in the configured order.
pub(crate) type Names = Arc<[Box<str>]>;

/// Also gives the nodes' names.
pub(crate) fn quorum(config: &Config) -> Result<(Driver, Names), ConnectError> {
    let started = clock::now();
    let (mut driver, names) = driver(config, started)?;
    match driver.await_quorum(started, started.after(config.connect_timeout())) {
        Ok(()) => Ok((driver, names)),
        Err(why) => {
            let elapsed = clock::now().since(started);
            Err(no_quorum(elapsed, config.connect_timeout(), why))
        }
    }
}

/// A wait for a quorum of ready nodes, and for those that are a little slower: they would otherwise miss the first
/// locks.
#[derive(Debug)]
pub(crate) struct Quorum {
    started: Time,
    /// When to stop waiting.
    pub(crate) deadline: Time,
    /// For how long to wait for the others, which is never longer than the quorum took.
    others: Duration,
    is_there: bool,
}

/// What became of each node, by its name, if there is no quorum.
pub(crate) type Connected = Result<(), (Names, Vec<Vote>)>;

impl Quorum {
    pub(crate) fn new(started: Time, deadline: Time, others: Duration) -> Self {
        Self { started, deadline, others, is_there: false }
    }

    /// Says how it ended, if it is over. It is so early where too many nodes need a person's help.
    pub(crate) fn look(&mut self, now: Time, engine: &Engine) -> Option<Connected> {
        if !self.is_there {
            match engine.connections() {
                (Verdict::Won, _) => {}
                (Verdict::Open, _) if now < self.deadline => return None,
                (_, votes) => return Some(Err((engine.names(), votes))),
            }
            self.is_there = true;
            let others = now.since(self.started).min(self.others);
            self.deadline = self.deadline.min(now.after(others));
        }
        (now >= self.deadline || !engine.is_connecting()).then_some(Ok(()))
    }
}

impl Driver {
    /// Turns until a quorum of nodes is ready, and as long again for the others.
    pub(crate) fn await_quorum(&mut self, started: Time, deadline: Time) -> Connected {
        let mut quorum = Quorum::new(started, deadline, Duration::MAX);
        loop {
            self.turn(Some(quorum.deadline));
            if let Some(result) = quorum.look(clock::now(), self.engine()) {
                return result;
            }
        }
    }
}

/// Not connected to anybody yet.
pub(crate) fn driver(config: &Config, now: Time) -> Result<(Driver, Names), ConnectError> {
    let names: Names = config.nodes.iter().map(|node| node.name().into()).collect();
    let place = |(node, tls): (&NodeConfig, _)| {
        Ok(Place {
            address: node.address().clone(),
            tls,
            login: Login::of(node),
            standing: sentinels::watch(node, config.connect_timeout_of(node))?,
        })
    };
    let io = |error| ConnectError::Io(Arc::new(error));
    let places = config.nodes.iter().zip(clients(config)?).map(place);
    let places = places.collect::<io::Result<Vec<_>>>().map_err(io)?;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| io(error.into()))?;
    let settings = Settings {
        names: names.clone(),
        key_prefix: config.key_prefix.clone(),
        label: config.label.clone(),
        connect_timeout: config.connect_timeout(),
        drift: config.drift,
        recheck: config.recheck,
        counter_ttl: config.counter_ttl,
        hand_overs: config.hand_overs,
        restart_guard: config.restart_guard,
        left_within: LEFT_WITHIN,
        repair: config.repair,
        ttl_longest: config.ttl_max.unwrap_or(Ttl::NONE),
        room: Room::default(),
    };
    let nobodys_key = nobodys_key(config).map_err(io)?;
    let greetings = config.nodes.iter().map(|node| greeting(node, config, nobodys_key.clone()));
    let mut engine = Engine::new(settings, greetings, seed, now);
    let timeouts = config.nodes.iter().map(|node| config.connect_timeout_of(node));
    for (node, timeout) in engine.nodes().zip(timeouts.clone()) {
        engine.set_connect_timeout(node, timeout);
    }
    // Of a name's addresses all are tried within the shortest.
    let shortest = timeouts.min().unwrap_or_default();
    let mut clusters = Clusters::default();
    for ((id, node), place) in engine.nodes().zip(&config.nodes).zip(&places) {
        if let Address::Cluster(seeds) = node.address() {
            let key = nobodys_key.clone();
            clusters.add(id, Cluster::new(cluster(node, config, seeds, key)), place.clone());
        }
    }
    let driver = Driver::new(engine, places, clusters, shortest, config.spin).map_err(io)?;
    Ok((driver, names))
}

/// What a locker says to a node.
pub(super) fn greeting(node: &NodeConfig, config: &Config, nobodys_key: Box<[u8]>) -> Greeting {
    Greeting {
        marker: node.fails_over().then(|| [&config.key_prefix, MARKER].concat().into()),
        tracking: config.tracking,
        persistence: config.restart_guard == RestartGuard::TrustPersisted,
        nobodys_key: Some(nobodys_key),
        ..Greeting::to(node, config)
    }
}

/// What a node is told that is a cluster.
fn cluster(
    node: &NodeConfig,
    config: &Config,
    seeds: &[Address],
    nobodys_key: Box<[u8]>,
) -> cluster::Settings {
    cluster::Settings {
        seeds: seeds.iter().filter_map(endpoint).collect(),
        greeting: Greeting { is_part: true, ..greeting(node, config, nobodys_key) },
        restart_guard: config.restart_guard,
        connect_timeout: config.connect_timeout_of(node),
        patience: config.node_timeout_for(config.ttl),
    }
}

/// As unlikely to be there as a token that is drawn twice, and under the prefix, where the user has rights.
pub(super) fn nobodys_key(config: &Config) -> io::Result<Box<[u8]>> {
    let mut random = [0; Token::BYTES];
    getrandom::fill(&mut random)?;
    let name = Token::from_random(random);
    Ok([&config.key_prefix, &b"nobody/"[..], name.as_bytes()].concat().into())
}

/// After `elapsed` of the time that there was.
pub(crate) fn no_quorum(
    elapsed: Duration,
    timeout: Duration,
    (names, votes): (Names, Vec<Vote>),
) -> ConnectError {
    // That there will be no quorum may be known long before.
    let pending = if elapsed < timeout { NodeError::Connecting } else { NodeError::Timeout };
    let votes: SmallVec<_> = votes
        .into_iter()
        .map(|vote| match vote {
            Vote::Pending => Vote::Failed(pending.clone()),
            vote => vote,
        })
        .collect();
    ConnectError::NoQuorum(Box::new(Attempt { elapsed, names, number: 1, taken: None, votes }))
}
