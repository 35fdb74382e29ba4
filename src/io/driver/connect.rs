//! Builds a [`Driver`] from a configuration and waits for a quorum of nodes to connect.

use std::{io, sync::Arc, time::Duration};

use super::{
    Driver, clock,
    clusters::{Clusters, endpoint},
    link::{
        LinkConfig,
        files::{PasswordFile, tls_clients},
    },
    sentinels,
};
use crate::{
    config::{Address, Config, NodeConfig, RestartGuard},
    error::{Attempt, ConnectError, Ending, NodeError, Vote},
    redlock::{
        cluster::{self, Cluster},
        engine::{Engine, SendWindow, Settings},
        quorum::Verdict,
        rules::STALE_MASTER_WINDOW,
        wire::{
            failover::marker::{MARKER_KEY, PLAIN_MARKER_KEY},
            handshake::HandshakeConfig,
        },
    },
    telemetry::Nodes,
    types::{Time, Ttl},
};

/// The nodes' names, in the configured order.
pub(crate) type Names = Arc<[Box<str>]>;

/// Creates a driver and blocks until a quorum of nodes is ready.
pub(crate) fn quorum(config: &Config) -> Result<Driver, ConnectError> {
    let started = clock::now();
    let timeout = config.connect_timeout();
    let mut driver = driver(config, started)?;
    driver.await_quorum(started, timeout)?;
    Ok(driver)
}

/// A wait until a quorum of nodes is connected and ready. A short grace period may follow, so that
/// slower nodes can connect too and take part in the first locks. The wait also lasts while start-up
/// quarantines leave no quorum.
#[derive(Debug)]
pub(crate) struct QuorumWait {
    started: Time,
    /// Time at which to stop waiting. Shortened to the end of the grace period once there is a
    /// quorum.
    pub(crate) deadline: Time,
    /// When the caller gives up. This is after the `deadline` if the caller will wait again.
    pub(crate) gives_up_at: Time,
    /// The longest time to wait for the remaining nodes once a quorum has connected. If the quorum
    /// connected in less time than this, that shorter time is the limit.
    grace: Duration,
    has_quorum: bool,
    /// When to stop waiting for start-up quarantines.
    pub(crate) startup_deadline: Time,
    /// The end of those quarantines, if the wait has met any.
    startup_ends_at: Option<Time>,
}

/// The result of waiting for a quorum. The error has each node's name and connection outcome.
pub(crate) type ConnectResult = Result<(), (Names, Vec<Vote>)>;

impl QuorumWait {
    pub(crate) fn new(started: Time, timeout: Duration, grace: Duration) -> Self {
        let deadline = started.after(timeout);
        Self {
            started,
            deadline,
            gives_up_at: deadline,
            grace,
            has_quorum: false,
            startup_deadline: Time::NEVER,
            startup_ends_at: None,
        }
    }

    /// Returns when to check again if no input arrives.
    pub(crate) fn due(&self) -> Time {
        self.startup_ends_at.unwrap_or(self.deadline)
    }

    /// Returns the result if the wait for a connected quorum has ended. The wait fails before its
    /// deadline if permanent errors, such as a wrong password, rule out a quorum.
    pub(crate) fn check(&mut self, now: Time, driver: &mut Driver) -> Option<ConnectResult> {
        let (verdict, votes) = driver.engine.nodes().connections();
        match !self.has_quorum && verdict == Verdict::Open && now < self.gives_up_at {
            true => driver.engine.nodes_mut().record_wait(self.gives_up_at),
            false => driver.engine.nodes_mut().end_wait(),
        }
        let engine = &driver.engine;
        if !self.has_quorum {
            match verdict {
                Verdict::Won => {}
                Verdict::Open if now < self.deadline => return None,
                _ => {
                    let explain = |(node, vote)| match (vote, driver.pending_lookup(node)) {
                        (Vote::Pending, Some(error)) if now >= self.deadline => Vote::Failed(error),
                        (vote, _) => vote,
                    };
                    let votes = engine.node_ids().zip(votes).map(explain).collect();
                    return Some(Err((engine.names(), votes)));
                }
            }
            self.has_quorum = true;
            let grace = now.since(self.started).min(self.grace);
            self.deadline = self.deadline.min(now.after(grace));
        }
        let is_connected = now >= self.deadline || !engine.nodes().is_connecting();
        let remaining = driver.startup_remaining(now).filter(|_| now < self.startup_deadline);
        if let (Some(remaining), None) = (remaining, self.startup_ends_at) {
            let is_promotion =
                engine.node_ids().any(|node| engine.nodes().is_newly_promoted(now, node));
            driver.nodes.await_startup(remaining, is_promotion);
        }
        self.startup_ends_at = remaining.map(|it| now.after(it).min(self.startup_deadline));
        (is_connected && remaining.is_none()).then_some(Ok(()))
    }
}

impl Driver {
    /// Returns the time until start-up quarantines leave a quorum of the connected nodes, or `None`
    /// if they do not prevent one.
    fn startup_remaining(&self, now: Time) -> Option<Duration> {
        let remaining = |node| match self.clusters.get(node) {
            Some(cluster) => {
                cluster.router.startup_remaining(now, self.engine.nodes().quarantine_rule())
            }
            None => self.engine.nodes().startup_remaining(now, node),
        };
        let ready = self.engine.node_ids().filter(|node| self.engine.nodes()[*node].is_ready());
        let mut times: Vec<_> = ready.map(remaining).collect();
        times.sort_unstable();
        *times.get(self.engine.node_ids().len() / 2)?
    }

    /// Runs the event loop until a quorum of nodes is connected and ready. Then waits for the other
    /// nodes, for at most as long as the quorum took.
    pub(crate) fn await_quorum(
        &mut self,
        started: Time,
        timeout: Duration,
    ) -> Result<(), ConnectError> {
        let mut quorum = QuorumWait::new(started, timeout, Duration::MAX);
        loop {
            self.run_once(Some(quorum.due()));
            if let Some(result) = quorum.check(clock::now(), self) {
                // The read of the flush marker must not wait for the first call.
                self.flush();
                return result.map_err(|votes| no_quorum(started, timeout, votes));
            }
        }
    }
}

/// Creates a driver that is not connected yet.
pub(crate) fn driver(config: &Config, now: Time) -> Result<Driver, ConnectError> {
    let mut driver = unobserved_driver(config, now)?;
    driver.nodes = Nodes::new(&driver.engine.counts().nodes);
    Ok(driver)
}

/// Creates a driver whose connections do not appear in traces or metrics.
pub(crate) fn unobserved_driver(config: &Config, now: Time) -> Result<Driver, ConnectError> {
    let link = |(node, tls): (&NodeConfig, _)| {
        Ok(LinkConfig {
            address: node.address().clone(),
            connect_timeout: config.connect_timeout_of(node),
            tls,
            password_file: PasswordFile::of(node),
            master_state: sentinels::start_monitor(node, config.connect_timeout_of(node))?,
        })
    };
    let io = |error| ConnectError::Io(Arc::new(error));
    let links = config.nodes.iter().zip(tls_clients(config)?).map(link);
    let links = links.collect::<io::Result<Vec<_>>>().map_err(io)?;
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| io(error.into()))?;
    let settings = Settings {
        names: config.nodes.iter().map(|node| node.name().into()).collect(),
        key_prefix: config.key_prefix.clone(),
        label: config.label.clone(),
        connect_timeout: config.connect_timeout(),
        drift: config.drift,
        recheck: config.recheck,
        counter_ttl: config.counter_ttl,
        max_handoffs: config.hand_overs,
        restart_guard: config.restart_guard,
        failover_window: STALE_MASTER_WINDOW,
        repair: config.repair,
        longest_ttl: config.ttl_max,
        ordinary_ttl_max: Ttl::round_up(config.ttl.max(Duration::from_secs(60))),
        wait_queue: config.wait_queue,
        send_window: SendWindow::default(),
    };
    let probe_key = probe_key(config).map_err(io)?;
    let handshakes =
        config.nodes.iter().map(|node| handshake_config(node, config, probe_key.clone()));
    let mut engine = Engine::new(settings, handshakes, seed, now);
    engine.nodes_mut().set_default_ttl(Ttl::round_up(config.ttl));
    let timeouts = config.nodes.iter().map(|node| config.connect_timeout_of(node));
    for (node, timeout) in engine.node_ids().zip(timeouts.clone()) {
        engine.nodes_mut().set_connect_timeout(node, timeout);
    }
    for (id, _) in engine.node_ids().zip(&config.nodes).filter(|(_, it)| config.adapts_timeout(it))
    {
        engine.nodes_mut().adapt_timeout_to(id);
    }
    for (id, node) in engine.node_ids().zip(&config.nodes) {
        if !node.has_startup_quarantine {
            engine.nodes_mut().skip_startup(id);
        }
    }
    // All addresses of a host name are tried within the shortest connect timeout of any node.
    let shortest = timeouts.min().unwrap_or_default();
    let mut clusters = Clusters::default();
    for ((id, node), link) in engine.node_ids().zip(&config.nodes).zip(&links) {
        if let Address::Cluster(seeds) = node.address() {
            engine.nodes_mut()[id].set_cluster();
            clusters.add(id, router(node, config, seeds, probe_key.clone()), link.clone());
        }
    }
    Driver::new(engine, links, clusters, shortest, config.spin).map_err(io)
}

/// Returns the handshake configuration that a locker uses for `node`.
pub(crate) fn handshake_config(
    node: &NodeConfig,
    config: &Config,
    probe_key: Box<[u8]>,
) -> HandshakeConfig {
    let key = |name: &[u8]| [&config.key_prefix, name].concat().into();
    HandshakeConfig {
        marker: node.fails_over().then(|| key(MARKER_KEY)),
        plain_marker: (!node.fails_over()).then(|| key(PLAIN_MARKER_KEY)),
        tracking: config.tracking,
        persistence: config.restart_guard == RestartGuard::TrustPersisted,
        exposure_prefix: exposure_prefix(node, config),
        probe_key: Some(probe_key),
        ..HandshakeConfig::for_node(node, config)
    }
}

/// Returns the key prefix, if the exposure of `node` can affect its quarantine.
pub(crate) fn exposure_prefix(node: &NodeConfig, config: &Config) -> Option<Box<[u8]>> {
    (config.restart_guard_of(node) == RestartGuard::AfterStart)
        .then(|| config.key_prefix[..].into())
}

/// Creates the client for a node that is a Redis Cluster. It routes each command to the master that
/// owns the key, so that the locking code can treat the cluster as one server.
fn router(node: &NodeConfig, config: &Config, seeds: &[Address], probe_key: Box<[u8]>) -> Cluster {
    let mut router = Cluster::new(cluster::Settings {
        seeds: seeds.iter().filter_map(endpoint).collect(),
        handshake: HandshakeConfig {
            is_cluster_member: true,
            ..handshake_config(node, config, probe_key)
        },
        restart_guard: config.restart_guard_of(node),
        connect_timeout: config.connect_timeout_of(node),
        node_timeout: config.node_timeout_for(config.ttl),
    });
    if config.adapts_timeout(node) {
        router.adapt_timeout(config.ttl);
    }
    router
}

/// Generates a key on which the connection handshake can test ACL permissions. The key is random, so
/// it does not exist on the server, and short, because a handshake repeats it many times. It starts
/// with the configured key prefix, so the same ACL rules apply as to lock keys.
pub(crate) fn probe_key(config: &Config) -> io::Result<Box<[u8]>> {
    let name = format!("nobody/{:016x}", getrandom::u64()?);
    Ok([&config.key_prefix, name.as_bytes()].concat().into())
}

/// Builds the error for a wait that began at `started` and has just ended without a quorum.
pub(crate) fn no_quorum(
    started: Time,
    timeout: Duration,
    (names, votes): (Names, Vec<Vote>),
) -> ConnectError {
    let elapsed = clock::now().since(started);
    // The wait can fail early, in which case the pending nodes have not timed out.
    let pending = if elapsed < timeout { NodeError::Connecting } else { NodeError::Timeout };
    let votes = votes
        .into_iter()
        .map(|vote| match vote {
            Vote::Pending => Vote::Failed(pending.clone()),
            vote => vote,
        })
        .collect();
    ConnectError::NoQuorum(Box::new(Attempt {
        elapsed,
        ending: Ending::Voted,
        names,
        number: 1,
        permit_mismatch: None,
        taken: None,
        votes,
    }))
}
