//! How a holder keeps others out after a master has lost its lock.

use std::{thread, time::Instant};

use quorlock::{
    Fencing, LockGuard, Locker,
    internal::{flush_marker, hash_slot::slot_of},
    testing::{Data, Server},
};
use test_support::{
    cluster::Cluster,
    eventually,
    features::{TRACKING, lacks},
    guarded, ms, secs, unhurried,
};

/// Connects with a TTL, and so a quarantine, that no test outlasts.
fn connect(cluster: &Cluster) -> Locker {
    unhurried().node(cluster.url_by(&[1, 2])).ttl(secs(600)).connect().unwrap()
}

fn restart_first_master(cluster: &mut Cluster) {
    cluster.servers[0].restart(Data::Keep).unwrap();
    cluster.await_ok();
}

/// Holds a lock of each kind on the first master, and checks that their keys return after `lose`.
fn assert_written_back(mut cluster: Cluster, lose: impl FnOnce(&mut Cluster)) {
    let locker = connect(&cluster);
    let tag = cluster.name_at(0);
    let names = ["a", "b", "c", "d", "e", "f"].map(|suffix| format!("{{{tag}}}{suffix}"));
    let guards: [LockGuard; 5] = [
        locker.lock(&names[0]),
        locker.lock(&names[1]).shared(),
        locker.lock(&names[2]).fencing(Fencing::Confirmed),
        locker.semaphore(&names[3], 2),
        locker.lock_all(&names[4..]),
    ]
    .map(|request| request.acquire().unwrap());

    lose(&mut cluster);
    let master = &cluster.servers[cluster.owner(slot_of(tag.as_bytes()))];
    let stored = || names.iter().filter(|name| master.get(name).unwrap().is_some()).count();
    eventually("the keys are back", || stored() == names.len());
    eventually("the guards are lost", || guards.iter().all(|guard| !guard.is_valid()));
    drop(guards);
    eventually("the keys are released", || stored() == 0);
}

#[test]
fn lost_locks_return_to_a_restarted_master() {
    assert_written_back(Cluster::start(3, &[]), restart_first_master);
}

#[test]
fn lost_locks_return_to_a_promoted_replica() {
    let cluster = Cluster::start(3, &[0]);
    // Only a watch notices the flush before the next extension.
    if lacks(&cluster.servers[0], TRACKING) {
        return;
    }
    assert_written_back(cluster, |cluster| {
        let name = cluster.name_at(0);
        cluster.promote(3);
        // Any client marks the promotion, after which the holder knows of the quarantine.
        connect(cluster).lock(name).try_acquire().unwrap_err();
        cluster.servers[3].command(&["FLUSHALL"]).unwrap();
    });
}

/// Without the record, a waiter that has seen the restart would wait for the lock's expiry.
#[test]
fn release_is_recorded_on_a_restarted_master() {
    let mut cluster = Cluster::start(3, &[]);
    let name = cluster.name_at(0);
    let guard = connect(&cluster).lock(&name).acquire().unwrap();
    restart_first_master(&mut cluster);
    eventually("the guard is lost", || !guard.is_valid());
    guard.release().unwrap_err();
    let records = cluster.servers[0].command(&["KEYS", "*:released"]).unwrap();
    assert!(format!("{records:?}").contains(&name), "{records:?}");
}

/// A holder needs that moment to prolong the pause on the master that has the flush marker.
#[test]
fn flush_of_any_master_pauses_connected_and_new_clients() {
    let cluster = Cluster::start(3, &[]);
    if lacks(&cluster.servers[0], TRACKING) {
        return;
    }
    let connect = || guarded().node(cluster.url()).connect().unwrap();
    let marker_master = cluster.owner(slot_of(flush_marker::NAME));
    let master = (marker_master + 1) % 3;
    let name = cluster.name_at(master);
    let lock = |locker: &Locker| locker.lock(&name).acquire().unwrap().release().unwrap();
    let flush = || {
        let started = Instant::now();
        cluster.servers[master].command(&["FLUSHALL"]).unwrap();
        started
    };

    let connected = connect();
    lock(&connected);
    // Only the second flush finds a client that has read the marker.
    for _ in 0..2 {
        let started = flush();
        lock(&connected);
        assert!(started.elapsed() >= ms(100), "connected: {:?}", started.elapsed());
    }
    drop(connected);

    let started = flush();
    lock(&connect());
    assert!(started.elapsed() >= ms(100), "new: {:?}", started.elapsed());
}

/// Starts a cluster without tracking. Returns it with a master that lacks the flush marker.
fn untracked_cluster() -> (Cluster, usize) {
    let cluster = Cluster::patient(&Server::builder(), 3);
    for server in &cluster.servers {
        // A server that rejects this has no tracking either.
        server.command(&["ACL", "SETUSER", "default", "-client"]).unwrap();
    }
    let master = (cluster.owner(slot_of(flush_marker::NAME)) + 1) % 3;
    (cluster, master)
}

#[test]
fn flush_of_any_master_admits_no_rival_without_tracking() {
    let (cluster, master) = untracked_cluster();
    let connect = || guarded().node(cluster.url()).ttl(secs(600)).connect().unwrap();
    let name = cluster.name_at(master);
    let holder = connect();
    let connected = connect();
    for is_new in [false, true, false] {
        let guard = holder.lock(&name).timeout(secs(30)).acquire().unwrap();
        assert!(connected.lock(&name).try_acquire().unwrap_err().is_contended());
        cluster.servers[master].command(&["FLUSHALL"]).unwrap();
        let rival = if is_new { connect() } else { connected.clone() };
        eventually("the holder is told", || {
            rival.lock(&name).try_acquire().unwrap_err();
            !guard.is_valid()
        });
        rival.lock(&name).timeout(ms(1500)).acquire().unwrap_err();
        drop(guard);
        rival.lock(&name).timeout(secs(30)).acquire().unwrap().release().unwrap();
    }
}

#[test]
fn flush_after_a_migration_of_the_marker_admits_no_rival_without_tracking() {
    // The holder has renamed the marker by the second of these times.
    for delay in [ms(0), secs(3)] {
        let (cluster, master) = untracked_cluster();
        let connect = || guarded().node(cluster.url()).ttl(secs(600)).connect().unwrap();
        let name = cluster.name_at(master);
        let holder = connect();
        let guard = holder.lock(&name).timeout(secs(30)).acquire().unwrap();
        let rival = connect();
        assert!(rival.lock(&name).try_acquire().unwrap_err().is_contended());
        cluster.move_slots(&[cluster.marker_slot(master)], (master + 1) % 3);
        thread::sleep(delay);
        cluster.servers[master].command(&["FLUSHALL"]).unwrap();
        eventually("the holder is told", || {
            rival.lock(&name).try_acquire().unwrap_err();
            !guard.is_valid()
        });
    }
}

#[test]
fn idle_client_without_tracking_stops_checking_for_a_flush() {
    let (cluster, master) = untracked_cluster();
    let locker = guarded().node(cluster.url()).connect().unwrap();
    let name = cluster.name_at((master + 1) % 3);
    // A young master is also probed, with one `GET` and one `TIME` each.
    let reads = || {
        let stats = cluster.servers[master].command(&["INFO", "commandstats"]).unwrap();
        let stats = format!("{stats:?}");
        let calls = |command| {
            let (_, calls) = stats.split_once(&format!("cmdstat_{command}:calls=")).unwrap();
            calls.split_once(',').unwrap().0.parse::<i64>().unwrap()
        };
        calls("get") - calls("time")
    };
    let lock = || locker.lock(&name).timeout(secs(30)).acquire().unwrap().release().unwrap();
    lock();
    let (started, before) = (Instant::now(), reads());
    (0..200).for_each(|_| lock());
    thread::sleep(secs(2));
    let after = reads();
    let most = started.elapsed().as_secs().cast_signed() + 1;
    assert!((1..=most).contains(&(after - before)), "{before} to {after}");
    thread::sleep(secs(2));
    assert_eq!(reads(), after);
}
