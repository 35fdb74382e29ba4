//! Starts the servers behind a locker's nodes, for each type of node.

use quorlock::{
    internal::hash_slot::SLOTS,
    testing::{Answer, Server, ServerBuilder},
};

use crate::{cluster::Cluster, fleet, info, on_all, poll_slowly};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Nodes {
    One,
    Three,
    Sentinel,
    /// A cluster of two masters.
    Cluster,
}

/// The description of a [`Deployment`].
pub(crate) struct Blueprint {
    pub(crate) nodes: Nodes,
    /// The address at which the lockers reach every server.
    pub(crate) host: &'static str,
    /// The template for the masters and the replica.
    pub(crate) master: ServerBuilder,
    pub(crate) sentinel: ServerBuilder,
    pub(crate) has_replica: bool,
}

pub(crate) struct Deployment {
    pub(crate) urls: Vec<String>,
    /// The master of each node. That of a cluster has the first half of the slots.
    pub(crate) masters: Vec<Server>,
    /// The masters of a cluster's other slots.
    pub(crate) other_masters: Vec<Server>,
    /// The first master's replica.
    pub(crate) replica: Option<Server>,
    pub(crate) sentinel: Option<Server>,
}

/// The name of the Sentinel service.
pub(crate) const SERVICE: &str = "svc";

impl Deployment {
    pub(crate) fn start(blueprint: Blueprint) -> Self {
        let Blueprint { nodes, host, master, sentinel, has_replica } = blueprint;
        let master = master.config("repl-diskless-sync-delay", "0");
        if nodes == Nodes::Cluster {
            return Self::start_cluster(host, master, has_replica);
        }

        let start = || master.clone().start().expect("the server starts");
        let count = if nodes == Nodes::Three { 3 } else { 1 };
        let masters: Vec<_> = (0..count).map(|_| start()).collect();
        let urls = masters.iter().map(|it| format!("redis://{host}:{}", it.port())).collect();
        let port = masters[0].port().to_string();
        let mut deployment =
            Self { urls, masters, other_masters: Vec::new(), replica: None, sentinel: None };
        if has_replica {
            let replica = deployment.replica.insert(start());
            run(replica, &["REPLICAOF", host, &port]);
            poll_slowly("it copies", || {
                info(&deployment.masters[0], "replication").contains("state=online")
            });
        }
        if nodes == Nodes::Sentinel {
            let sentinel = fleet::sentinel(sentinel).start().expect("the sentinel starts");
            run(&sentinel, &["SENTINEL", "MONITOR", SERVICE, host, &port, "1"]);
            let replicas = format!("slaves={}", u8::from(has_replica));
            poll_slowly("the sentinel knows all", || {
                info(&sentinel, "sentinel").contains(&replicas)
            });
            deployment.urls =
                vec![format!("redis+sentinel://{host}:{}/{SERVICE}", sentinel.port())];
            deployment.sentinel = Some(sentinel);
        }
        deployment
    }

    fn start_cluster(host: &str, server: ServerBuilder, has_replica: bool) -> Self {
        let server = server.config("cluster-announce-ip", host);
        let mut cluster = if has_replica {
            let slots = vec![(0..SLOTS / 2).collect(), (SLOTS / 2..SLOTS).collect()];
            Cluster::patient_with_slots_of(&server, slots, &[0])
        } else {
            Cluster::patient(&server, 2)
        };
        // The members have met on loopback.
        poll_slowly("all use the announced address", || {
            cluster.servers.iter().all(|server| {
                let Answer::Text(nodes) = run(server, &["CLUSTER", "NODES"]) else { return false };
                nodes.lines().all(|line| line.contains(host))
            })
        });
        let replica = if has_replica { cluster.servers.pop() } else { None };
        let seeds: Vec<_> =
            cluster.servers.iter().map(|it| format!("{host}:{}", it.port())).collect();
        let urls = vec![format!("redis+cluster://{}", seeds.join(","))];
        let other_masters = cluster.servers.split_off(1);
        Self { urls, masters: cluster.servers, other_masters, replica, sentinel: None }
    }

    /// Runs a command on every master, including those of a cluster's other slots.
    pub(crate) fn on_all_masters(&self, words: &[&str]) {
        on_all(&self.masters, words);
        on_all(&self.other_masters, words);
    }
}

/// Runs a command that must succeed.
#[track_caller]
pub(crate) fn run(server: &Server, words: &[&str]) -> Answer {
    let answer = server.command(words).expect("the server runs");
    assert!(!matches!(answer, Answer::Error(_)), "{words:?}: {answer:?}");
    answer
}
