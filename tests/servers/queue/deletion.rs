//! A holder or leader that watches only for the deletion of its lock.

use std::{thread, time::Instant};

use quorlock::{LostReason, LostSignal};
use test_support::{all_have, ms, on_all, stalls::assert_order, tracked_names};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, RESOURCE, SLOTS, TTL, wait_until},
    watching::{assert_no_residue, requests},
};

/// Waits until each node has the lock and tracks a name.
fn wait_until_watched(nodes: &Nodes) {
    wait_until("the lock is tracked", || {
        nodes.servers().iter().filter(|it| tracked_names(it) > 0).count() == nodes.urls.len()
    });
}

#[track_caller]
fn delete_and_expect(nodes: &Nodes, lost: &LostSignal) {
    assert!(!lost.is_lost());
    for server in nodes.servers() {
        // Only one server of a cluster accepts the command.
        server.command(&["DEL", KEY]).unwrap();
    }
    assert_eq!(lost.wait_until(Instant::now() + LIMIT), Some(LostReason::Refused));
}

/// Counts the first server's reads for the client that sent its first command for the lock.
fn take_reads(nodes: &Nodes) -> usize {
    let mut commands = nodes.take_commands(0);
    commands.retain(|it| it.contains(KEY));
    let holder = commands[0].split(['[', ']']).nth(1).unwrap();
    let reads = ["GETRANGE", "MGET"].map(|name| format!("[{holder}] \"{name}\""));
    commands.iter().filter(|it| reads.iter().any(|read| it.contains(read))).count()
}

on_nodes!(every_kind_of_holder_notices: plain, no_sorted_sets;
    long: single, old_acl, sentinel, cluster, old_acl_cluster);
fn every_kind_of_holder_notices(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let locker = connect(nodes.builder());
    for request in requests(&locker) {
        let guard = request.acquire().unwrap();
        guard.watch_deletion();
        wait_until_watched(nodes);
        // An extension ends the tracking of the lock's key.
        guard.extend(TTL).unwrap();
        delete_and_expect(nodes, &guard.lost_signal());
        drop(guard);
        assert_no_residue(nodes);
    }
}

on_nodes!(term_ends_while_a_standby_waits: single, plain);
fn term_ends_while_a_standby_waits(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let [first, second] = [(); 2].map(|()| connect(nodes.builder()));
    let leader = first.slots(SLOTS, 1).campaign().unwrap();
    let term = leader.elected(LIMIT).unwrap();
    all_have(nodes.servers(), KEY);
    let standby = second.lock(RESOURCE).campaign().unwrap();
    wait_until("the standby has joined", || nodes.queues(RESOURCE).iter().all(|it| it.len() == 1));
    delete_and_expect(nodes, &term.lost_signal());
    drop(leader);
    // The term keeps the standby out while its work stops.
    assert_order(standby.elected(ms(500)).is_err(), "the standby was elected");
    drop(term);
    standby.elected(LIMIT).unwrap();
}

on_nodes!(leader_watches_again_after_a_reconnect: plain; long: sentinel, cluster);
fn leader_watches_again_after_a_reconnect(nodes: &mut Nodes) {
    if !nodes.can_track() {
        return;
    }
    nodes.stop_monitors();
    let leader = connect(nodes.builder()).lock(RESOURCE).campaign().unwrap();
    let term = leader.elected(LIMIT).unwrap();
    wait_until_watched(nodes);
    for kind in ["normal", "pubsub"] {
        on_all(nodes.servers(), &["CLIENT", "KILL", "TYPE", kind]);
    }
    assert_eq!(term.lost_signal().wait_until(Instant::now() + ms(300)), None);
    delete_and_expect(nodes, &term.lost_signal());
}

on_nodes!(watch_stores_nothing_and_ignores_rivals: single, without_tracking, limited_proxy);
fn watch_stores_nothing_and_ignores_rivals(nodes: &Nodes) {
    let [holder, rival] = [(); 2].map(|()| connect(nodes.builder()));
    let guard = holder.lock(RESOURCE).acquire().unwrap();
    guard.watch_deletion();
    thread::sleep(ms(300));
    nodes.assert_keys(&[KEY]);
    for _ in 0..10 {
        assert!(rival.lock(RESOURCE).try_acquire().is_err());
        assert!(rival.lock(RESOURCE).timeout(ms(20)).acquire().is_err());
    }
    let notifies = holder.stats().unwrap().nodes[0].tells;
    assert_eq!(take_reads(nodes), usize::from(notifies));
}

on_nodes!(each_of_ten_readers_reads_at_most_ten_times_a_second: single);
fn each_of_ten_readers_reads_at_most_ten_times_a_second(nodes: &Nodes) {
    let lockers = [(); 10].map(|()| connect(nodes.builder()));
    let started = Instant::now();
    let [guard, .., other] = &lockers.map(|it| it.lock(RESOURCE).shared().acquire().unwrap());
    guard.watch_deletion();
    for _ in 0..30 {
        other.extend(TTL).unwrap();
        thread::sleep(ms(15));
    }
    // The first read shows how many readers there are.
    assert!(take_reads(nodes) as u128 <= 2 + started.elapsed().as_millis() / 100);
}

on_nodes!(watch_follows_a_migrated_slot: ; long: cluster);
fn watch_follows_a_migrated_slot(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let leader = connect(nodes.builder()).lock(RESOURCE).campaign().unwrap();
    let term = leader.elected(LIMIT).unwrap();
    wait_until_watched(nodes);
    nodes.move_slot();
    wait_until_watched(nodes);
    delete_and_expect(nodes, &term.lost_signal());
}

on_nodes!(wanted_signal_can_follow: single);
fn wanted_signal_can_follow(nodes: &Nodes) {
    let [holder, other] = [(); 2].map(|()| connect(nodes.builder()));
    let guard = holder.lock(RESOURCE).acquire().unwrap();
    guard.watch_deletion();
    assert!(!guard.wanted().wait_until(Instant::now() + ms(30)));
    let _waiting = other.lock(RESOURCE).acquire_async();
    assert!(guard.wanted().wait_until(Instant::now() + LIMIT));
}
