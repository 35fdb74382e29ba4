//! Health checks for operators: inspects each node, reports problems, and determines whether a
//! quorum is available.

mod finding;
mod rules;

use std::{
    future::{Future, poll_fn},
    thread,
    time::Duration,
};

pub use self::finding::{Finding, FindingKind, Severity};
use crate::{
    api::locker::Locker,
    config::{Builder, Config},
    error::ConfigError,
    inspect::nodes::visit::{date_by_uptime, visit},
    io::{driver::sentinels::start_census, service::Promise},
    types::NodeReport,
};

/// The result of a health check of all nodes.
///
/// Returned by [`Builder::inspect`] and [`Locker::inspect`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Report {
    /// The number of nodes that can currently vote on a new lock.
    pub votes: usize,
    /// The number of votes needed to acquire a lock.
    pub quorum: usize,
    /// The problems and remarks found, most severe first.
    pub findings: Vec<Finding>,
    /// The details of each node, in the configured order.
    pub nodes: Vec<NodeReport>,
}

impl Report {
    /// Returns `true` if enough nodes can vote to form a quorum.
    pub fn has_quorum(&self) -> bool {
        self.votes >= self.quorum
    }

    /// Returns the severity of the most severe finding, or `None` if there are no findings.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.first().map(|finding| finding.severity)
    }
}

impl Builder {
    /// Checks the health and configuration of every node and returns a report.
    ///
    /// This is meant for operators and monitoring. Each call opens its own connections, usually four
    /// per node. For a Redis Cluster, it checks all masters and reports the one in the worst state.
    /// If a node refuses to reveal a detail, that detail is reported as unknown and not as an
    /// error.
    ///
    /// On each node, the check acquires, extends, waits for and releases a lock of every kind, with
    /// and without fencing. The locks have random names under the [key prefix](Self::key_prefix).
    /// Their keys are deleted afterwards, and expire within minutes if the deletion fails.
    /// The only other writes are to the keys by which clients detect a failover. Like a locker, the
    /// check may create or update them on a Sentinel node, a cluster or a promoted replica.
    ///
    /// # Errors
    ///
    /// Returns an error if the builder's configuration is invalid. Problems with the nodes are
    /// reported as [findings](Report::findings) instead.
    ///
    /// # Blocking
    ///
    /// Blocks for about forty round trips to the slowest node. A silent node costs one [connect
    /// timeout](Self::connect_timeout). The limit is slightly more than seven connect timeouts, or
    /// eight if a node is a cluster.
    ///
    /// # Examples
    ///
    /// ```
    /// # let servers = quorlock::testing::Servers::start(3)?;
    /// # let urls = servers.patient_urls();
    /// use quorlock::{Builder, FindingKind};
    ///
    /// let report = Builder::new().nodes(&urls).node("redis://127.0.0.1:1").inspect()?;
    /// assert!(report.has_quorum());
    /// assert_eq!(report.findings[0].kind, FindingKind::Unreachable);
    /// assert_eq!(*report.findings[0].nodes, ["127.0.0.1:1".into()]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("health_check", "check"))]
    pub fn inspect(self) -> Result<Report, ConfigError> {
        Ok(inspect(&self.parse()?, &[]))
    }

    /// Checks the health of every node without blocking. See [`inspect`](Self::inspect).
    ///
    /// The check starts immediately on its own thread, before the future is polled. The future
    /// works with any executor.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the check still runs to completion and cleans up after itself.
    pub fn inspect_async(
        self,
    ) -> impl Future<Output = Result<Report, ConfigError>> + Send + 'static {
        let started = self.parse().map(|config| spawn_inspection(config, Vec::new()));
        async { Ok(started?.await) }
    }
}

impl Locker {
    /// Checks the health of every node, using this locker's settings and current credentials.
    ///
    /// A node that this locker has quarantined after a restart is reported as unable to vote. See
    /// [`Builder::inspect`] for details of the check.
    ///
    /// # Blocking
    ///
    /// Blocks for as long as [`Builder::inspect`] does. The check uses separate connections, so
    /// lock operations continue in the meantime.
    #[doc(alias("health_check", "check"))]
    pub fn inspect(&self) -> Report {
        inspect(&self.config(), &self.quarantines())
    }

    /// Checks the health of every node without blocking. See [`inspect`](Self::inspect).
    ///
    /// The check starts immediately on its own thread, before the future is polled. The future
    /// works with any executor.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the check still runs to completion and cleans up after itself.
    pub fn inspect_async(&self) -> impl Future<Output = Report> + Send + use<> {
        spawn_inspection(self.config(), self.quarantines())
    }

    /// Returns how much longer each node is barred from voting after a restart, in the configured
    /// order. The entry is `None` for a node that is not in this restart quarantine.
    fn quarantines(&self) -> Vec<Option<Duration>> {
        let nodes = self.stats().unwrap_or_default().nodes;
        nodes.iter().map(|node| node.stays_away).collect()
    }
}

/// Runs `inspect` on a new thread and returns a future for its report.
fn spawn_inspection(
    config: Config,
    quarantines: Vec<Option<Duration>>,
) -> impl Future<Output = Report> + Send + 'static {
    let (promise, completion) = Promise::new();
    let thread_config = config.clone();
    let thread_quarantines = quarantines.clone();
    let run = move || promise.complete(inspect(&thread_config, &thread_quarantines));
    let _ = thread::Builder::new().name("quorlock-inspect".into()).spawn(run);
    async move {
        let report = poll_fn(|context| completion.poll(context)).await;
        // If the thread could not be spawned, inspect here. Spawning the per-node threads then
        // fails too, so this returns a report of that failure without blocking.
        report.unwrap_or_else(|| inspect(&config, &quarantines))
    }
}

/// Queries all nodes and builds the health report from their replies.
///
/// `quarantines` lists how much longer a locker bars each node from voting after a restart. These
/// times override the ones estimated from the replies. The slice is empty if there is no locker.
fn inspect(config: &Config, quarantines: &[Option<Duration>]) -> Report {
    let census = |node| start_census(node, config.connect_timeout_of(node));
    let censuses: Vec<_> = config.nodes.iter().map(census).collect();
    let worst = |mut masters: Vec<_>| {
        date_by_uptime(&mut masters, config);
        rules::worst_master(masters, config)
    };
    let mut nodes: Vec<_> = visit(config).into_iter().map(worst).collect();
    for (node, remaining) in nodes.iter_mut().zip(quarantines) {
        node.stays_away = *remaining;
    }
    for index in 0..nodes.len() {
        nodes[index].has_vote = rules::has_vote(&nodes[index], &nodes[..index], config);
    }
    let mut findings = rules::findings(&nodes, config);
    for (node, census) in nodes.iter().zip(censuses) {
        findings.extend(rules::sentinel_addresses(node, &census()));
    }
    findings.sort_by_key(|finding| (finding.severity, finding.kind));
    Report {
        votes: nodes.iter().filter(|node| node.has_vote).count(),
        quorum: nodes.len() / 2 + 1,
        findings,
        nodes,
    }
}
