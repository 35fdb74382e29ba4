//! Starts the servers of an act, and looks up keys on them.

use std::path::Path;

use quorlock::{
    internal::hash_slot::SLOTS,
    testing::{Answer, Server, ServerBuilder},
};

use super::act::{Act, Address, Event, Nodes};
use crate::{child::NAMESPACE_ADDRESS, cluster::Cluster, fleet, info, on_all, poll_slowly};

pub(super) struct Stage {
    pub(super) urls: Vec<String>,
    /// The masters that store the locks.
    pub(super) masters: Vec<Server>,
    /// The masters of a cluster's other slots.
    pub(super) other_masters: Vec<Server>,
    /// The first master's replica, until [`Event::Promotion`] promotes it.
    pub(super) replica: Option<Server>,
    pub(super) sentinel: Option<Server>,
}

/// The name of the Sentinel service.
pub(super) const SERVICE: &str = "svc";

impl Stage {
    pub(super) fn start(act: &Act) -> Self {
        let (host, server) = host_and_server(act.address);
        let mut master = server.clone().config("repl-diskless-sync-delay", "0");
        if act.event == Event::Eviction {
            master = master.config("maxmemory-policy", act.policy);
            master = master.config("maxmemory-eviction-tenacity", "100");
        }
        let has_replica = act.event == Event::Promotion;
        if act.nodes == Nodes::Cluster {
            return Self::start_cluster(host, master, has_replica);
        }

        let start = || master.clone().start().expect("the server starts");
        let count = if act.nodes == Nodes::Three { 3 } else { 1 };
        let masters: Vec<_> = (0..count).map(|_| start()).collect();
        let urls = masters.iter().map(|it| format!("redis://{host}:{}", it.port())).collect();
        let port = masters[0].port().to_string();
        let mut stage =
            Self { urls, masters, other_masters: Vec::new(), replica: None, sentinel: None };
        if has_replica {
            let replica = stage.replica.insert(start());
            run(replica, &["REPLICAOF", host, &port]);
            poll_slowly("it copies", || {
                info(&stage.masters[0], "replication").contains("state=online")
            });
        }
        if act.nodes == Nodes::Sentinel {
            let sentinel = fleet::sentinel(server).start().expect("the sentinel starts");
            run(&sentinel, &["SENTINEL", "MONITOR", SERVICE, host, &port, "1"]);
            let replicas = format!("slaves={}", u8::from(has_replica));
            poll_slowly("the sentinel knows all", || {
                info(&sentinel, "sentinel").contains(&replicas)
            });
            stage.urls = vec![format!("redis+sentinel://{host}:{}/{SERVICE}", sentinel.port())];
            stage.sentinel = Some(sentinel);
        }
        stage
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
    pub(super) fn on_all_masters(&self, words: &[&str]) {
        on_all(&self.masters, words);
        on_all(&self.other_masters, words);
    }
}

/// Returns the keys of `server` that match `pattern`. Unlike `EXISTS`, this also works while a
/// cluster is down.
pub(super) fn keys(server: &Server, pattern: &str) -> Vec<String> {
    let Answer::Array(keys) = run(server, &["KEYS", pattern]) else { panic!("no list of keys") };
    let text = |key| match key {
        Answer::Text(key) => key,
        key => panic!("{key:?}"),
    };
    keys.into_iter().map(text).collect()
}

/// Runs a command that must succeed.
#[track_caller]
pub(super) fn run(server: &Server, words: &[&str]) -> Answer {
    let answer = server.command(words).expect("the server runs");
    assert!(!matches!(answer, Answer::Error(_)), "{words:?}: {answer:?}");
    answer
}

fn host_and_server(address: Address) -> (&'static str, ServerBuilder) {
    // Lockers must treat these servers as real ones, without the allowances for the test kit.
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("overlaps/server.sh");
    let server = Server::builder().binary(script);
    match address {
        Address::Loopback => ("127.0.0.1", server),
        Address::Other => {
            let server = server.config("bind", &format!("127.0.0.1 {NAMESPACE_ADDRESS}"));
            (NAMESPACE_ADDRESS, server.config("protected-mode", "no"))
        }
    }
}
