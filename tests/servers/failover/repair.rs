//! Repair of every lock kind on Sentinel and cluster nodes.

use quorlock::{Attempt, NodeError, testing::Servers};
use test_support::{
    cluster::Cluster,
    eventually,
    extending::{extend_despite, is_outage},
    is_ready,
    kinds::{hold_every_kind, key_of},
    secs, unhurried,
};

use crate::failover::fleet::Pair;

#[test]
fn repaired_sentinel_and_cluster_nodes_keep_every_kind_without_the_plain_node() {
    let (pair, cluster) = (&Pair::start_some(1)[0], Cluster::start(3, &[]));
    let mut plain = Servers::start(1).unwrap();
    let urls = plain.tcp_urls().into_iter().chain([pair.url(), cluster.url()]);
    let locker = unhurried().nodes(urls).ttl(secs(600)).connect().unwrap();
    eventually("all nodes are connected", || is_ready(&locker));
    let guards = hold_every_kind(&locker);
    // On a busy machine, the second or third node can be reported as down, or join late.
    let is_interrupted = |attempt: &Attempt| {
        let mut errors = attempt.votes().skip(1).filter_map(|(_, vote)| vote.error());
        errors.any(|error| is_outage(error) || matches!(error, NodeError::Joining))
    };
    let extend_all = || {
        for guard in &guards {
            extend_despite(is_interrupted, || guard.extend(secs(600)));
        }
    };
    let await_repair = || {
        eventually("both nodes have every lock", || {
            extend_all();
            guards.iter().all(|guard| {
                [pair.servers[0].get(key_of(guard)).unwrap(), cluster.get(key_of(guard))]
                    .into_iter()
                    .all(|value| value.is_some_and(|value| value.contains(guard.token().as_str())))
            })
        });
        (0..3).for_each(|_| extend_all());
    };
    for servers in [&pair.servers[..1], &cluster.servers] {
        await_repair();
        for server in servers {
            guards.iter().for_each(|guard| drop(server.command(&["DEL", key_of(guard)]).unwrap()));
        }
    }
    await_repair();
    plain[0].kill().unwrap();
    extend_all();
}
