//! A holder that watches its lock, for the wanted signal or to keep a hot lock local.

use std::time::Instant;

use quorlock::{KeepAlive, LockRequest, Locker, LostReason};
use test_support::{block_on, ms, on_all, tracked_names};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, OTHER, QUEUE_KEY, RESOURCE, SLOTS, TTL, wait_until},
};

/// Returns a request of each kind for [`RESOURCE`], the exclusive one first.
pub(crate) fn requests(locker: &Locker) -> [LockRequest<'static, Locker>; 5] {
    [
        locker.lock(RESOURCE),
        locker.lock(RESOURCE).shared(),
        locker.semaphore(RESOURCE, 1),
        locker.slots(SLOTS, 1),
        locker.lock_all([RESOURCE, OTHER]),
    ]
}

#[track_caller]
pub(crate) fn assert_no_residue(nodes: &Nodes) {
    nodes.assert_keys(&[]);
    if nodes.can_track() {
        wait_until("no name is tracked", || {
            nodes.servers().iter().all(|it| tracked_names(it) == 0)
        });
    }
}

on_nodes!(every_kind_of_holder_hears_of_a_waiter);
fn every_kind_of_holder_hears_of_a_waiter(nodes: &Nodes) {
    let [holder, other] = [(); 2].map(|()| connect(nodes.builder()));
    for waiter in [&other, &holder] {
        for request in requests(&holder) {
            let guard = request.acquire().unwrap();
            let wanted = guard.wanted();
            // An extension ends the tracking of the lock's key.
            guard.extend(TTL).unwrap();
            assert!(!wanted.wait_until(Instant::now() + ms(30)));
            let waiting = waiter.lock(RESOURCE).acquire_async();
            assert!(wanted.wait_until(Instant::now() + LIMIT));
            assert!(guard.is_valid() && block_on(guard.wanted().into_future()));
            drop(guard);
            drop(block_on(waiting).unwrap());
            assert_eq!((holder.flush(LIMIT), other.flush(LIMIT)), (0, 0));
        }
    }
    nodes.assert_keys(&[]);
}

on_nodes!(earlier_waiter_of_any_kind_is_reported: plain, in_process; long: cluster);
fn earlier_waiter_of_any_kind_is_reported(nodes: &Nodes) {
    let [holder, other] = [(); 2].map(|()| connect(nodes.builder()));
    for (request, count) in requests(&other).into_iter().zip(1..) {
        let guard = holder.lock(RESOURCE).acquire().unwrap();
        let waiting = request.acquire_async();
        wait_until("the waiter has joined", || other.stats().unwrap().queued == count);
        assert!(guard.wanted().wait_until(Instant::now() + LIMIT));
        drop(guard);
        block_on(waiting).unwrap().release().unwrap();
    }
}

on_nodes!(deleted_lock_is_lost_without_an_extension: plain; long: sentinel, without_tracking);
fn deleted_lock_is_lost_without_an_extension(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for request in requests(&locker) {
        let guard = request.keep_alive(KeepAlive::default()).acquire().unwrap();
        let wanted = guard.wanted();
        test_support::all_have(nodes.servers(), KEY);
        on_all(&nodes.servers()[..1], &["DEL", KEY]);
        test_support::all_have(nodes.servers(), KEY);
        assert_eq!(guard.lost_signal().wait_until(Instant::now() + ms(50)), None);
        // The write-back must not keep an operator from breaking the lock node by node.
        on_all(&nodes.servers()[1..2], &["DEL", KEY]);
        let reason = guard.lost_signal().wait_until(Instant::now() + LIMIT);
        assert_eq!((reason, wanted.wait()), (Some(LostReason::Refused), false));
        drop(guard);
        assert_no_residue(nodes);
    }
}

on_nodes!(watch_is_silent_and_leaves_nothing: plain, old_acl; long: sentinel, cluster);
fn watch_is_silent_and_leaves_nothing(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let locker = connect(nodes.builder());
    for request in requests(&locker) {
        let guard = request.acquire().unwrap();
        assert!(!guard.wanted().wait_until(Instant::now() + ms(300)));
        let commands = (0..nodes.servers().len()).flat_map(|it| nodes.take_commands(it));
        let commands: Vec<_> = commands.collect();
        let reads = commands.iter().filter(|it| is_read(it));
        assert_eq!(reads.count(), nodes.urls.len(), "{commands:#?}");
        drop(guard);
        assert_eq!(locker.flush(LIMIT), 0);
        assert_no_residue(nodes);
    }
}

on_nodes!(watch_resumes_after_reconnects: plain; long: sentinel, cluster);
fn watch_resumes_after_reconnects(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let holder = connect(nodes.builder());
    let guard = holder.lock(RESOURCE).acquire().unwrap();
    assert!(!guard.wanted().wait_until(Instant::now() + ms(50)));
    on_all(nodes.servers(), &["CLIENT", "KILL", "TYPE", "normal"]);
    let _waiting = connect(nodes.builder()).lock(RESOURCE).acquire_async();
    assert!(guard.wanted().wait_until(Instant::now() + LIMIT));
}

on_nodes!(oversized_value_in_place_of_the_queue_closes_a_connection_once: single);
fn oversized_value_in_place_of_the_queue_closes_a_connection_once(nodes: &Nodes) {
    on_all(nodes.servers(), &["SETRANGE", QUEUE_KEY, "2000000", "x"]);
    let locker = connect(nodes.builder());
    let guard = locker.lock(RESOURCE).acquire().unwrap();
    let wanted = guard.wanted();
    wait_until("the read fails", || locker.stats().unwrap().protocol_errors > 0);
    assert!(!wanted.wait_until(Instant::now() + ms(1000)));
    assert_eq!(locker.stats().unwrap().protocol_errors, 1);
    guard.release().unwrap();
}

on_nodes!(full_node_tracks_no_name_of_a_lock_that_it_refuses: plain);
fn full_node_tracks_no_name_of_a_lock_that_it_refuses(nodes: &Nodes) {
    let (locker, full) = (connect(nodes.builder()), &nodes.servers()[0]);
    full.command(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    full.pause().unwrap();
    let guard = locker.lock(RESOURCE).acquire().unwrap();
    assert!(!guard.wanted().wait_until(Instant::now() + ms(50)));
    full.resume().unwrap();
    drop(guard);
    assert_eq!(locker.flush(LIMIT), 0);
    assert_no_residue(nodes);
}

on_nodes!(node_that_fills_during_a_hold_tracks_no_name_afterwards: plain);
fn node_that_fills_during_a_hold_tracks_no_name_afterwards(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let (locker, full) = (connect(nodes.builder()), &nodes.servers()[0]);
    for request in requests(&locker) {
        let guard = request.acquire().unwrap();
        test_support::all_have(nodes.servers(), KEY);
        full.command(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
        let (started, wanted) = (Instant::now(), guard.wanted());
        assert!(!wanted.wait_until(started + ms(300)));
        // The full node has no queue to track, so it is read four times a second.
        let reads = nodes.take_commands(0).into_iter().filter(|it| is_read(it)).count();
        assert!(reads as u128 <= 1 + started.elapsed().as_millis() / 250, "{reads} reads");
        drop(guard);
        assert_eq!(locker.flush(LIMIT), 0);
        assert_no_residue(nodes);
        full.command(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();
        nodes.take_commands(0);
    }
}

/// Returns `true` if `command` is a watch's read of [`RESOURCE`].
fn is_read(command: &str) -> bool {
    command.contains("\"MGET\"") && command.contains(QUEUE_KEY)
}
