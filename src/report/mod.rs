//! What each node is, what is wrong with it, and whether locks can be had: asked by whoever runs a service.

mod finding;
mod rules;

use std::{
    future::{Future, poll_fn},
    thread,
    time::Duration,
};

pub use self::finding::{Finding, FindingKind, Severity};
use crate::{
    config::{Builder, Config},
    driver::{inspect::visit::visit, sentinels::start_census},
    error::ConfigError,
    locker::Locker,
    service::Promise,
    types::node_report::NodeReport,
};

/// What nodes are, and what is wrong with them. Made by [`Builder::inspect`] and [`Locker::inspect`].
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Report {
    /// How many nodes have a vote for a new lock now.
    pub votes: usize,
    /// How many it takes.
    pub quorum: usize,
    /// What is to be said, the worst first.
    pub findings: Vec<Finding>,
    /// Each node, in the configured order.
    pub nodes: Vec<NodeReport>,
}

impl Report {
    /// Whether locks can be had.
    pub fn has_quorum(&self) -> bool {
        self.votes >= self.quorum
    }

    /// The worst that was found, if anything was.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.first().map(|finding| finding.severity)
    }
}

impl Builder {
    /// Asks every node what it is, tries there what locks take, and says what is wrong.
    ///
    /// For people and for alerts. Each call makes its own connections, two to a node, or a few more. It tries
    /// rights on a key with a random name behind the [key prefix](Self::key_prefix), which is deleted, and ends by itself where
    /// that fails. Nothing else is changed, but that a node which fails over has a marker from the first visit on; and what a
    /// node refuses to say is unknown, and no error. Of a cluster all masters are asked, and the report is about the worst.
    ///
    /// # Errors
    ///
    /// The builder's own mistakes.
    ///
    /// # Blocking
    ///
    /// Until every node has answered, at most for twice the [connect timeout](Self::connect_timeout) and a moment, or three
    /// times where a node is a cluster.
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
    pub fn inspect(self) -> Result<Report, ConfigError> {
        Ok(inspect(&self.parse()?, &[]))
    }

    /// As [`inspect`](Self::inspect), for a task of any executor. It is under way from the moment it was made.
    ///
    /// # Cancel safety
    ///
    /// Dropping it changes nothing: it ends by itself, and leaves nothing behind.
    pub fn inspect_async(
        self,
    ) -> impl Future<Output = Result<Report, ConfigError>> + Send + 'static {
        let begun = self.parse().map(|config| begin(config, Vec::new()));
        async { Ok(begun?.await) }
    }
}

impl Locker {
    /// As [`Builder::inspect`], with this locker's settings and present credentials. A node that this locker holds back,
    /// as it was restarted, has no vote.
    ///
    /// # Blocking
    ///
    /// As [`Builder::inspect`]. The locker's own connections have no part in it, and locks go on meanwhile.
    pub fn inspect(&self) -> Report {
        inspect(&self.config(), &self.held_back())
    }

    /// As [`inspect`](Self::inspect), for a task of any executor. It is under way from the moment it was made.
    ///
    /// # Cancel safety
    ///
    /// As [`Builder::inspect_async`].
    pub fn inspect_async(&self) -> impl Future<Output = Report> + Send + use<> {
        begin(self.config(), self.held_back())
    }

    /// For how long yet, node by node.
    fn held_back(&self) -> Vec<Option<Duration>> {
        let nodes = self.stats().unwrap_or_default().nodes;
        nodes.iter().map(|node| node.stays_away).collect()
    }
}

/// Has a thread do it.
fn begin(
    config: Config,
    held_back: Vec<Option<Duration>>,
) -> impl Future<Output = Report> + Send + 'static {
    let (promise, answer) = Promise::new();
    let asked = (config.clone(), held_back.clone());
    let ask = move || promise.complete(inspect(&asked.0, &asked.1));
    let _ = thread::Builder::new().name("quorlock-inspect".into()).spawn(ask);
    async move {
        let report = poll_fn(|context| answer.poll(context)).await;
        // Where the system refuses a thread, it refuses those for the nodes too, and the report says so at once.
        report.unwrap_or_else(|| inspect(&config, &held_back))
    }
}

/// For how long a locker holds nodes back, if there is one, it knows best.
fn inspect(config: &Config, held_back: &[Option<Duration>]) -> Report {
    let census = |node| start_census(node, config.connect_timeout_of(node));
    let censuses: Vec<_> = config.nodes.iter().map(census).collect();
    let worst = |of_one| rules::worst(of_one, config);
    let mut nodes: Vec<_> = visit(config).into_iter().map(worst).collect();
    for (node, stays_away) in nodes.iter_mut().zip(held_back) {
        node.stays_away = *stays_away;
    }
    for place in 0..nodes.len() {
        nodes[place].has_vote = rules::has_vote(&nodes[place], &nodes[..place], config);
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
