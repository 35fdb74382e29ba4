//! Asking whether a resource is locked, and waiting until it is free.

use std::{thread, time::Duration};

use quorlock::{AcquireError, InvalidRequest, ShardedLocker, testing::Data};
use test_support::{block_on, is_ready, ms, on_all, tracked_names, unhurried};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, PREFIX, RESOURCE, TTL, wait_until},
    watching::{assert_no_residue, requests},
};

on_nodes!(every_kind_of_lock_is_seen_until_its_release: plain, old_acl, in_process;
    long: sentinel, cluster, without_tracking, limited_proxy);
fn every_kind_of_lock_is_seen_until_its_release(nodes: &Nodes) {
    let [holder, other] = [(); 2].map(|()| connect(nodes.builder()));
    let local = nodes.builder().connect_local().unwrap();
    for asker in [&other, &holder] {
        for request in requests(&holder) {
            assert!(!asker.is_locked(RESOURCE).unwrap());
            let guard = request.acquire().unwrap();
            let freed = asker.wait_until_free_async(RESOURCE, LIMIT * 2);
            assert!(block_on(asker.is_locked_async(RESOURCE)).unwrap());
            assert!(local.is_locked(RESOURCE).unwrap());
            for timeout in [Duration::ZERO, ms(20)] {
                assert!(asker.wait_until_free(RESOURCE, timeout).unwrap_err().is_contended());
            }
            drop(guard);
            block_on(freed).unwrap();
            local.wait_until_free(RESOURCE, Duration::ZERO).unwrap();
        }
    }
    assert_no_residue(nodes);
}

on_nodes!(callers_share_their_reads_and_stop_when_dropped: single);
fn callers_share_their_reads_and_stop_when_dropped(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    on_all(nodes.servers(), &["SET", KEY, "another library"]);
    nodes.take_commands(0);
    let server = &nodes.servers()[0];
    server.pause().unwrap();
    let asked: Vec<_> = (0..1000).map(|_| locker.is_locked_async(RESOURCE)).collect();
    locker.stats().unwrap();
    server.resume().unwrap();
    assert!(asked.into_iter().all(|it| block_on(it).unwrap()));
    assert_eq!(nodes.take_commands(0).len(), 2);

    let waiting = locker.wait_until_free_async(RESOURCE, LIMIT);
    wait_until("the key is tracked", || !nodes.can_track() || tracked_names(server) == 1);
    drop(waiting);
    // The second round trip covers a script that is sent again after `NOSCRIPT`.
    (0..2).for_each(|_| assert!(locker.is_locked(RESOURCE).unwrap()));
    nodes.take_commands(0);
    thread::sleep(ms(600));
    assert_eq!(nodes.take_commands(0), [""; 0]);
}

on_nodes!(many_keys_and_expiry: plain);
fn many_keys_and_expiry(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let locker = ShardedLocker::builder()
        .settings(unhurried().key_prefix(PREFIX).ttl(TTL))
        .group("a", &nodes.urls);
    let locker = locker.connect().unwrap();
    let _held = locker.lock("7").acquire().unwrap();
    let asked: Vec<_> = (0..10_000).map(|key| locker.is_locked_async(key.to_string())).collect();
    assert!(asked.into_iter().enumerate().all(|(key, it)| block_on(it).unwrap() == (key == 7)));
    on_all(nodes.servers(), &["SET", KEY, "crashed", "PX", "300"]);
    locker.wait_until_free(RESOURCE, LIMIT).unwrap();
    locker.lock(RESOURCE).try_acquire().unwrap().release().unwrap();
}

on_nodes!(failed_nodes_never_count_as_free: plain);
fn failed_nodes_never_count_as_free(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let locker = connect(nodes.builder().node_timeout(ms(500)).connect_timeout(ms(1000)));
    on_all(&nodes.servers()[..2], &["SET", KEY, "holder"]);
    let freed = locker.wait_until_free_async(RESOURCE, LIMIT);
    nodes.server_mut(0).kill().unwrap();
    assert!(locker.is_locked(RESOURCE).unwrap());
    nodes.server_mut(0).restart(Data::Wipe).unwrap();
    wait_until("it has reconnected", || is_ready(&locker));
    assert!(locker.is_locked(RESOURCE).unwrap());
    nodes.servers()[1].pause().unwrap();
    assert!(matches!(locker.is_locked(RESOURCE), Err(AcquireError::NoQuorum(_))));
    assert!(locker.wait_until_free(RESOURCE, ms(10)).unwrap_err().is_unavailable());
    nodes.servers()[1].resume().unwrap();
    on_all(nodes.servers(), &["DEL", KEY]);
    block_on(freed).unwrap();
}

on_nodes!(cached_lock_is_free_for_its_locker_and_recalled_by_a_wait: plain);
fn cached_lock_is_free_for_its_locker_and_recalled_by_a_wait(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let locker = connect(nodes.builder().lease_cache(LIMIT * 2));
    let guard = locker.lock(RESOURCE).acquire().unwrap();
    let freed = locker.wait_until_free_async(RESOURCE, LIMIT);
    assert!(locker.is_locked(RESOURCE).unwrap());
    drop(guard);
    block_on(freed).unwrap();
    assert_eq!(locker.stats().unwrap().cached, 1);
    let other = connect(nodes.builder());
    assert!(other.is_locked(RESOURCE).unwrap());
    other.wait_until_free(RESOURCE, LIMIT / 3).unwrap();
}

on_nodes!(bad_names_and_closing_end_the_question: single);
fn bad_names_and_closing_end_the_question(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    assert!(matches!(
        locker.is_locked(""),
        Err(AcquireError::InvalidRequest(InvalidRequest::EmptyResource))
    ));
    on_all(nodes.servers(), &["SETRANGE", KEY, "2000000", "x"]);
    let freed = locker.wait_until_free_async(RESOURCE, Duration::MAX);
    assert!(locker.is_locked(RESOURCE).unwrap());
    locker.clone().close(LIMIT).unwrap();
    assert!(matches!(block_on(freed), Err(AcquireError::Closed)));
    assert!(matches!(locker.is_locked(RESOURCE), Err(AcquireError::Closed)));
}

on_nodes!(missing_permission_ends_a_wait_at_once: old_acl);
fn missing_permission_ends_a_wait_at_once(nodes: &Nodes) {
    on_all(nodes.servers(), &["ACL", "SETUSER", "quorlock", "-getrange"]);
    let error = connect(nodes.builder()).wait_until_free(RESOURCE, LIMIT / 3).unwrap_err();
    assert!(matches!(error, AcquireError::NoQuorum(_)), "{error}");
    assert!(error.to_string().to_lowercase().contains("getrange"), "{error}");
}
