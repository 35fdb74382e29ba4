//! Cluster masters that fail, are replaced or leave the cluster.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Attempt, ExtendError, KeepAlive, Locker, NodeError, Vote,
    internal::hash_slot::slot_of,
    testing::{Server, Servers},
};
use test_support::{
    cluster::Cluster,
    eventually,
    extending::{extend_despite, outage},
    ms, no_quorum, said, secs, unhurried,
};

/// Waits until `replica` has become a master and the cluster is healthy.
fn promoted(cluster: &Cluster, replica: usize) {
    eventually("it is master now", || {
        let role = cluster.servers[replica].command(&["ROLE"]).unwrap();
        format!("{role:?}").contains("master")
    });
    cluster.await_ok();
}

/// The promoted replica may lack the most recent keys.
///
/// Covers fault S22.
#[test]
fn failed_over_shard_is_quarantined_until_old_locks_expire() {
    let mut cluster = Cluster::start(3, &[0]);
    let locker = unhurried().node(cluster.url()).ttl(secs(8)).connect().unwrap();
    let [ill, well] = [0, 1].map(|master| cluster.name_at(master));
    let kept = locker.lock(format!("{{{well}}}kept")).try_acquire().unwrap();
    let lost = locker.lock(&ill).without_keep_alive().try_acquire().unwrap();
    let taken_at = Instant::now();
    cluster.servers[0].kill().unwrap();
    promoted(&cluster, 3);
    // The other masters have lost nothing.
    eventually("the others vote", || locker.lock(&well).try_acquire().is_ok());
    kept.extend(secs(8)).unwrap();
    eventually("the new master is met", || {
        let error = no_quorum(locker.lock(&ill).try_acquire().unwrap_err());
        let (_, vote) = error.votes().next().unwrap();
        matches!(vote, Vote::NotSent(NodeError::Restarted { .. }))
    });
    let node = &locker.stats().unwrap().nodes[0];
    assert!(node.restarts == 1 && node.stays_away.is_some_and(|left| left > secs(1)), "{node:?}");
    let next = locker.lock(&ill).timeout(secs(60)).acquire().unwrap();
    assert!(taken_at.elapsed() > secs(8) && !lost.is_valid());
    next.release().unwrap();
}

/// The old master may have expired the lock and granted it to a client that was still connected to
/// it.
#[test]
fn new_master_extends_only_a_lock_that_outlasts_the_old_master() {
    let mut cluster = Cluster::start(3, &[0]);
    let builder = unhurried().node(cluster.url_by(&[1, 2])).ttl(secs(30));
    let connect = || builder.clone().connect().unwrap();
    let locker = connect();
    let name = cluster.name_at(0);
    let held = locker.lock(&name).try_acquire().unwrap();
    cluster.servers[0].command(&["WAIT", "1", "5000"]).unwrap();
    cluster.servers[0].kill().unwrap();
    promoted(&cluster, 3);
    let is_doubted = |attempt: &Attempt| {
        let (_, vote) = attempt.votes().next().unwrap();
        matches!(vote, Vote::Failed(NodeError::Restarted { .. }))
    };
    extend_despite(|attempt| outage(attempt) || is_doubted(attempt), || held.extend(secs(30)));
    // Clients may use the old master for five seconds, so a lock that ends sooner is in doubt.
    let error = held.extend(secs(1)).unwrap_err();
    assert!(
        matches!(&error, ExtendError::NoQuorum { attempt, .. } if is_doubted(attempt)),
        "{error}"
    );
    // A new client learns of the failover from the marker.
    let attempt = no_quorum(connect().lock(&name).try_acquire().unwrap_err());
    let (_, vote) = attempt.votes().next().unwrap();
    assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{vote:?}");
}

/// Covers fault S24.
#[test]
fn dead_master_does_not_affect_other_shards() {
    let mut cluster = Cluster::start(3, &[]);
    for server in &cluster.servers {
        server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]).unwrap();
    }
    let locker = unhurried().node(cluster.url_by(&[2])).connect().unwrap();
    let [ill, well] = [0, 1].map(|master| cluster.name_at(master));
    let port = cluster.servers[0].port();
    let kept = format!("{{{well}}}kept");
    let kept = locker.lock(&kept).keep_alive(KeepAlive::default()).ttl(secs(2));
    let kept = kept.try_acquire().unwrap();
    locker.lock(&ill).try_acquire().unwrap().release().unwrap();
    cluster.servers[0].kill().unwrap();
    for _ in 0..20 {
        eventually("its locks are not to be had", || {
            let error = locker.lock(&ill).try_acquire().unwrap_err();
            said(error.attempt().unwrap())[0].contains(&format!("127.0.0.1:{port}"))
        });
        locker.lock(&well).try_acquire().unwrap().release().unwrap();
    }
    // A new client still reaches the other masters.
    let other = unhurried().node(cluster.url_by(&[0, 1])).connect().unwrap();
    other.lock(&well).try_acquire().unwrap().release().unwrap();
    assert!(other.lock(&ill).try_acquire().is_err());
    assert!(kept.is_valid());
}

/// The master is paused until its replica takes over, and briefly accepts writes when it resumes.
#[test]
fn client_switches_from_a_resumed_master_to_its_replacement() {
    let cluster = Cluster::start(3, &[0]);
    let locker = unhurried().connect_timeout(secs(1)).node(cluster.url()).ttl(secs(2));
    let locker = locker.connect().unwrap();
    let [ill, well] = [0, 1].map(|master| cluster.name_at(master));
    locker.lock(&ill).try_acquire().unwrap().release().unwrap();
    cluster.servers[0].pause().unwrap();
    promoted(&cluster, 3);
    eventually("the others vote", || locker.lock(&well).try_acquire().is_ok());
    cluster.servers[0].resume().unwrap();
    let guard = locker.lock(&ill).timeout(secs(60)).acquire().unwrap();
    assert!(cluster.servers[3].get(&ill).unwrap().is_some());
    guard.release().unwrap();
    eventually("it copies now", || {
        let role = cluster.servers[0].command(&["ROLE"]).unwrap();
        format!("{role:?}").contains("slave")
    });
}

#[test]
fn redirection_to_a_dead_server_names_it() {
    let mut cluster = Cluster::start(3, &[]);
    for server in &cluster.servers {
        server.command(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]).unwrap();
    }
    let locker = unhurried().node(cluster.url()).connect().unwrap();
    let name = cluster.name_at(0);
    let slot = slot_of(name.as_bytes());
    let (port, other) = (cluster.servers[2].port(), cluster.name_at(1));
    cluster.begin_to_move(slot, 2);
    cluster.servers[2].kill().unwrap();
    for _ in 0..3 {
        eventually("it is said", || {
            let error = locker.lock(&name).try_acquire().unwrap_err();
            said(error.attempt().unwrap())[0].contains(&format!("127.0.0.1:{port}"))
        });
        locker.lock(&other).try_acquire().unwrap().release().unwrap();
    }
    // Abort the migration.
    cluster.servers[0].command(&["CLUSTER", "SETSLOT", &slot.to_string(), "STABLE"]).unwrap();
    locker.lock(&name).try_acquire().unwrap().release().unwrap();
}

#[test]
fn removing_a_master_does_not_affect_locks() {
    // The master that leaves has few slots, because each one takes several commands to migrate.
    let slots = [0..8000, 8000..16_300, 16_300..16_384].map(Vec::from_iter).into();
    let mut cluster = Cluster::with_slots(&Server::builder(), slots, &[]);
    let locker = unhurried().node(cluster.url_by(&[0, 2])).connect().unwrap();
    let name = cluster.name_at(2);
    let held = locker.lock(&name).ttl(secs(60)).try_acquire().unwrap();
    cluster.move_slots(&cluster.slots(2), 1);
    cluster.forget(2);
    // A server that forgets the old owner has unassigned slots until gossip names the new one.
    eventually("the uninvolved master knows the new owner", || {
        let info = cluster.servers[0].command(&["CLUSTER", "INFO"]).unwrap();
        format!("{info:?}").contains("cluster_slots_assigned:16384")
    });
    cluster.await_ok();
    cluster.servers[2].kill().unwrap();
    // The first extension may go to the dead server.
    extend_despite(outage, || held.extend(secs(60)));
    held.release().unwrap();
    for _ in 0..10 {
        locker.lock(&name).try_acquire().unwrap().release().unwrap();
    }
    assert_eq!(locker.stats().unwrap().nodes[0].restarts, 0, "keys that move are not forgotten");
    let other = unhurried().node(cluster.url_by(&[2, 0])).connect().unwrap();
    other.lock(&name).try_acquire().unwrap().release().unwrap();
}

/// One of three nodes is a cluster whose master fails while locks are acquired in a tight loop.
#[test]
#[ignore = "long: `make test-all`"]
fn long_failover_in_one_of_three_nodes_fails_no_request() {
    let (mut cluster, servers) = (Cluster::start(3, &[0]), Servers::start(2).unwrap());
    let urls = [vec![cluster.url()], servers.tcp_urls()].concat();
    let builder = || unhurried().nodes(&urls).ttl(secs(3)).node_timeout(ms(500));
    let names: Vec<_> = (0..3).map(|master| cluster.name_at(master)).collect();
    let is_over = AtomicBool::new(false);
    let work = |name: &str| {
        let locker: Locker = builder().connect().unwrap();
        let mut longest = Duration::ZERO;
        while !is_over.load(SeqCst) {
            let started = Instant::now();
            let guard = locker.lock(name).try_acquire().unwrap();
            longest = longest.max(started.elapsed());
            guard.release().unwrap();
        }
        let granted = || locker.stats().unwrap().nodes[0].granted;
        let before = granted();
        eventually("it votes again", || {
            locker.lock(name).try_acquire().unwrap().release().unwrap();
            granted() > before
        });
        longest
    };
    thread::scope(|scope| {
        let workers: Vec<_> = names.iter().map(|name| scope.spawn(|| work(name))).collect();
        thread::sleep(ms(200));
        cluster.servers[0].kill().unwrap();
        promoted(&cluster, 3);
        is_over.store(true, SeqCst);
        for worker in workers {
            println!("at most {:?}", worker.join().unwrap());
        }
    });
}
