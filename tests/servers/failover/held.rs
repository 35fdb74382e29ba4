//! Locks on a single Sentinel or cluster node that are held across its failover.

use quorlock::{Fencing, testing::Server};
use test_support::{
    cluster::Cluster,
    eventually,
    extending::{extend_despite, outage},
    secs, unhurried,
};

use crate::failover::fleet::Pair;

#[test]
fn new_sentinel_master_extends_every_lock_kind_without_delay() {
    let pair = &Pair::start_some(1)[0];
    assert_extended(&pair.url(), &pair.servers[1], "tag", || pair.switch());
}

#[test]
fn new_cluster_master_extends_every_lock_kind_without_delay() {
    let cluster = Cluster::start(3, &[0]);
    let replica = &cluster.servers[3];
    assert_extended(&cluster.url(), replica, &cluster.name_at(0), || {
        replica.command(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    });
}

fn assert_extended(url: &str, replica: &Server, tag: &str, fail_over: impl FnOnce()) {
    let locker = unhurried().node(url).ttl(secs(600)).connect().unwrap();
    let name = |name| format!("{{{tag}}}{name}");
    let guards = [
        locker.lock(name("plain")).acquire().unwrap(),
        locker.lock(name("fenced")).fencing(Fencing::Confirmed).acquire().unwrap(),
        locker.lock(name("shared")).shared().acquire().unwrap(),
        locker.semaphore(name("permit"), 2).acquire().unwrap(),
        locker.slots(name("slot"), 2).acquire().unwrap(),
        locker.lock_all([name("a"), name("last")]).acquire().unwrap(),
    ];
    eventually("the locks are replicated", || {
        format!("{:?}", replica.command(&["KEYS", "*"])).contains("}last")
    });
    fail_over();
    eventually("the new master is in use", || {
        drop(locker.lock(name("probe")).try_acquire());
        locker.stats().unwrap().nodes[0].stays_away.is_some()
    });
    for guard in guards.iter().chain(&guards) {
        extend_despite(outage, || guard.extend(secs(600)));
    }
}
