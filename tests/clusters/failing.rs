//! Masters that fail, and servers that are not where they were.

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

use crate::support::{cluster::Cluster, eventually, ms, no_quorum, said, secs, unhurried};

/// Waits until this replica has taken its master's place.
fn promoted(cluster: &Cluster, replica: usize) {
    eventually("it is master now", || {
        let role = cluster.servers[replica].command(&["ROLE"]).unwrap();
        format!("{role:?}").contains("master")
    });
    cluster.await_ok();
}

/// It has its replica's copy of the keys, or not of the last ones: nobody knows.
#[test]
fn a_shard_that_has_failed_over_has_no_vote_until_old_locks_are_over() {
    let mut cluster = Cluster::start(3, &[0]);
    let locker = unhurried().node(cluster.url()).ttl(secs(8)).connect().unwrap();
    let [ill, well] = [0, 1].map(|master| cluster.name_at(master));
    let kept = locker.lock(format!("{{{well}}}kept")).try_acquire().unwrap();
    let lost = locker.lock(&ill).try_acquire().unwrap();
    let taken_at = Instant::now();
    cluster.servers[0].kill().unwrap();
    promoted(&cluster, 3);
    // The others know all that they have granted.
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

/// The master before may have let it end, and have given it to somebody who had not left that one yet.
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
    eventually("the lock is extended", || held.extend(secs(30)).is_ok());
    // Clients may use the old master for five seconds, so a lock that ends sooner is in doubt.
    let error = held.extend(secs(1)).unwrap_err();
    assert!(
        matches!(&error, ExtendError::NoQuorum { attempt, .. } if is_doubted(attempt)),
        "{error}"
    );
    // Who comes later is told by the marker.
    let attempt = no_quorum(connect().lock(&name).try_acquire().unwrap_err());
    let (_, vote) = attempt.votes().next().unwrap();
    assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{vote:?}");
}

#[test]
fn a_master_that_is_away_costs_the_others_nothing() {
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
    // Who comes now finds the others.
    let other = unhurried().node(cluster.url_by(&[0, 1])).connect().unwrap();
    other.lock(&well).try_acquire().unwrap().release().unwrap();
    assert!(other.lock(&ill).try_acquire().is_err());
    assert!(kept.is_valid());
}

/// It was stopped for so long that its replica has taken its place, and takes writes for a moment when it goes on.
#[test]
fn a_master_that_comes_back_is_left_for_the_one_that_has_replaced_it() {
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
fn who_is_sent_on_to_a_dead_server_is_told_so() {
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
    // Given up: the slot stays where it is.
    cluster.servers[0].command(&["CLUSTER", "SETSLOT", &slot.to_string(), "STABLE"]).unwrap();
    locker.lock(&name).try_acquire().unwrap().release().unwrap();
}

#[test]
fn a_master_that_has_left_the_cluster_is_missed_by_nobody() {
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
    // The first may have been written to whom nobody knew to be gone.
    eventually("it is extended", || held.extend(secs(60)).is_ok());
    held.release().unwrap();
    for _ in 0..10 {
        locker.lock(&name).try_acquire().unwrap().release().unwrap();
    }
    assert_eq!(locker.stats().unwrap().nodes[0].restarts, 0, "keys that move are not forgotten");
    let other = unhurried().node(cluster.url_by(&[2, 0])).connect().unwrap();
    other.lock(&name).try_acquire().unwrap().release().unwrap();
}

/// One of three nodes is a cluster, whose master fails while locks are taken as fast as they can be.
#[test]
#[ignore = "long: `make test-all`"]
fn long_a_failover_within_one_of_three_nodes_fails_nobody() {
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
