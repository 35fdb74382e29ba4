//! The lease cache. Its idle time exceeds the tests' limit, so only a recall frees a lock.

use std::{
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use quorlock::{
    Fencing, FindingKind, KeepAlive, LockGuard, Locker, ShardedLocker, Stats, testing::Server,
};
use test_support::{all_have, block_on, ms, on_all, secs, unhurried};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, QUEUE_KEY, RESOURCE, TTL, wait_until},
    watching::{assert_no_residue, requests},
};

fn stats(locker: &Locker) -> Stats {
    locker.stats().unwrap()
}

/// Returns a locker whose cache has [`RESOURCE`], or `None` if the server cannot notify.
fn cached(nodes: &Nodes) -> Option<Locker> {
    let locker = nodes.can_track().then(|| connect(nodes.builder().lease_cache(TTL)))?;
    locker.lock(RESOURCE).acquire().unwrap().release().unwrap();
    assert_eq!(stats(&locker).cached, 1);
    Some(locker)
}

// A sentinel's own commands would be recorded too.
on_nodes!(hits_send_nothing: plain, old_acl);
fn hits_send_nothing(nodes: &Nodes) {
    let Some(locker) = cached(nodes) else { return };
    wait_until("the lock is watched", || nodes.take_commands(0).concat().contains("\"MGET\""));
    for _ in 0..100 {
        drop(locker.lock(RESOURCE).try_acquire().unwrap());
        let request = locker.lock(RESOURCE).keep_alive(KeepAlive::default());
        request.acquire().unwrap().release().unwrap();
    }
    assert_eq!(nodes.take_commands(0), [""; 0]);
    assert_eq!(locker.flush(LIMIT), 0);
    let Stats { cache_hits, acquired, released, cached, lost, .. } = stats(&locker);
    assert_eq!((cache_hits, acquired, released, cached, lost), (200, 201, 201, 0, 0));
    assert_no_residue(nodes);
}

on_nodes!(task_that_only_uses_the_cache_still_yields: in_process);
fn task_that_only_uses_the_cache_still_yields(nodes: &Nodes) {
    fn yields(task: impl Future<Output = ()>) -> usize {
        let (mut task, mut polls) = (pin!(task), 0);
        block_on(poll_fn(|context| {
            polls += 1;
            task.as_mut().poll(context)
        }));
        polls - 1
    }
    let Some(locker) = cached(nodes) else { return };
    let hits = yields(async {
        for _ in 0..3200 {
            drop(locker.lock(RESOURCE).await.unwrap());
        }
    });
    let questions = yields(async {
        for _ in 0..3200 {
            let answer = locker.is_locked_async(RESOURCE);
            // This waits for the event loop, so the answer is ready.
            assert_eq!(stats(&locker).cached, 1);
            assert!(!answer.await.unwrap());
        }
    });
    assert!(hits >= 100 && questions >= 100, "{hits} and {questions} yields");
    assert_eq!(stats(&locker).cache_hits, 3200);
}

on_nodes!(waiter_of_any_kind_recalls_the_lease: plain, old_acl, in_process; long: sentinel, cluster);
fn waiter_of_any_kind_recalls_the_lease(nodes: &Nodes) {
    let other = connect(nodes.builder().timeout(LIMIT));
    for request in requests(&other) {
        let Some(locker) = cached(nodes) else { return };
        drop(request.acquire().unwrap());
        assert_eq!((stats(&locker).cache_recalls, stats(&locker).cached), (1, 0));
        assert_eq!((locker.flush(LIMIT), other.flush(LIMIT)), (0, 0));
        nodes.assert_keys(&[]);
    }
}

on_nodes!(waiter_is_served_while_hits_continue: plain; long: cluster);
fn waiter_is_served_while_hits_continue(nodes: &Nodes) {
    let Some(locker) = cached(nodes) else { return };
    let other = connect(nodes.builder().timeout(LIMIT));
    let (is_done, is_held) = (AtomicBool::new(false), AtomicBool::new(false));
    let work = |_guard: LockGuard| {
        assert!(!is_held.swap(true, Ordering::SeqCst));
        thread::yield_now();
        is_held.store(false, Ordering::SeqCst);
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                work(locker.lock(RESOURCE).acquire().unwrap());
            }
        });
        wait_until("there are hits", || stats(&locker).cache_hits > 20);
        let served = (0..20).try_for_each(|_| other.lock(RESOURCE).acquire().map(work));
        is_done.store(true, Ordering::SeqCst);
        served.unwrap();
    });
}

on_nodes!(local_try_that_cannot_use_the_lease_releases_it: plain);
fn local_try_that_cannot_use_the_lease_releases_it(nodes: &Nodes) {
    for index in 0..8 {
        let Some(locker) = cached(nodes) else { return };
        let [plain, other_kinds @ ..] = requests(&locker);
        let other_terms = [
            plain.clone().ttl(TTL / 2),
            plain.clone().ttl(TTL * 2),
            plain.clone().fencing(Fencing::Confirmed),
            plain.lease_cache(secs(0)),
        ];
        let request = other_kinds.into_iter().chain(other_terms).nth(index).unwrap();
        drop(request.try_acquire().unwrap());
        assert_eq!((stats(&locker).cache_hits, locker.flush(LIMIT)), (0, 0), "{index}");
    }
}

on_nodes!(lockers_that_need_each_others_leases_both_finish: plain);
fn lockers_that_need_each_others_leases_both_finish(nodes: &Nodes) {
    let lockers = ["a", "b"].map(|name| {
        let locker = connect(nodes.builder().lease_cache(TTL).timeout(LIMIT));
        locker.lock(name).acquire().unwrap().release().unwrap();
        locker
    });
    thread::scope(|scope| {
        for locker in &lockers {
            scope.spawn(|| assert!(locker.lock_all(["a", "b"]).acquire().is_ok()));
        }
    });
}

on_nodes!(try_is_refused_but_a_caching_one_recalls: plain);
fn try_is_refused_but_a_caching_one_recalls(nodes: &Nodes) {
    let Some(locker) = cached(nodes) else { return };
    all_have(nodes.servers(), QUEUE_KEY);
    let request = connect(nodes.builder()).lock(RESOURCE);
    assert!(request.clone().try_acquire().unwrap_err().is_contended());
    wait_until("a try succeeds", || request.clone().lease_cache(TTL).try_acquire().is_ok());
    assert_eq!(stats(&locker).cache_recalls, 1);
}

on_nodes!(caching_try_of_any_kind_recalls_the_lease: plain; long: sentinel, cluster);
fn caching_try_of_any_kind_recalls_the_lease(nodes: &Nodes) {
    let builder = nodes.builder().lease_cache(TTL);
    let (other, local) = (connect(builder.clone()), builder.connect_local().unwrap());
    let assert_recalls = |what: &str, succeeds: &dyn Fn() -> bool| {
        let Some(locker) = cached(nodes) else { return };
        wait_until(what, succeeds);
        assert_eq!((stats(&locker).cache_recalls, locker.flush(LIMIT)), (1, 0), "{what}");
        assert_eq!((other.flush(LIMIT), local.flush(LIMIT)), (0, 0));
    };
    for (index, request) in requests(&other).into_iter().enumerate() {
        assert_recalls(&format!("try {index} succeeds"), &|| request.clone().try_acquire().is_ok());
    }
    assert_recalls("a local try succeeds", &|| local.lock(RESOURCE).try_acquire().is_ok());
}

on_nodes!(each_guard_has_a_higher_fencing_token: plain; long: sentinel, cluster);
fn each_guard_has_a_higher_fencing_token(nodes: &Nodes) {
    let Some(locker) = cached(nodes) else { return };
    let other = connect(nodes.builder());
    let token = |round| {
        let locker = if round % 30 == 29 { &other } else { &locker };
        let guard = locker.lock(RESOURCE).fencing(Fencing::Confirmed).acquire().unwrap();
        guard.fencing_token().unwrap()
    };
    let tokens: Vec<_> = (0..100).map(token).collect();
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert!(stats(&locker).cache_hits >= 21);
}

on_nodes!(guard_with_further_obligations_is_not_cached: plain);
fn guard_with_further_obligations_is_not_cached(nodes: &Nodes) {
    let ends: [fn(&Locker, LockGuard); 5] = [
        |_, mut guard| guard.at_least(TTL).unwrap(),
        |_, mut guard| _ = guard.downgrade(TTL).unwrap(),
        |locker, guard| drop(locker.lock(RESOURCE).adopt(&guard.into_token()).unwrap()),
        |locker, guard| locker.lock(RESOURCE).release(guard.token()).unwrap(),
        |locker, guard| {
            let token = *guard.token();
            drop(guard);
            drop(locker.lock(RESOURCE).release_async(&token));
        },
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let Some(locker) = cached(nodes) else { return };
        end(&locker, locker.lock(RESOURCE).acquire().unwrap());
        assert_eq!((stats(&locker).cached, locker.flush(LIMIT)), (0, 0), "{index}");
        on_all(nodes.servers(), &["FLUSHALL"]);
    }
}

on_nodes!(lease_ends_with_its_keys_or_its_watch: plain);
fn lease_ends_with_its_keys_or_its_watch(nodes: &mut Nodes) {
    nodes.stop_monitors();
    for fault in [&["DEL", KEY][..], &["FLUSHALL"]] {
        let Some(locker) = cached(nodes) else { return };
        all_have(nodes.servers(), QUEUE_KEY);
        on_all(nodes.servers(), fault);
        wait_until("the cache is empty", || stats(&locker).cached == 0);
        assert_eq!(stats(&locker).lost, 0);
        assert_no_residue(nodes);
    }
    let Some(locker) = cached(nodes) else { return };
    // A lease stays idle only if a quorum of the remaining nodes has granted it.
    all_have(nodes.servers(), QUEUE_KEY);
    nodes.server_mut(0).kill().unwrap();
    wait_until("the node is down", || !stats(&locker).nodes[0].ready);
    assert_eq!(stats(&locker).cached, 1);
    nodes.server_mut(1).kill().unwrap();
    wait_until("the cache is empty", || stats(&locker).cached == 0);
}

on_nodes!(waiter_recalls_the_lease_after_a_slot_migration: ; long: cluster);
fn waiter_recalls_the_lease_after_a_slot_migration(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let Some(locker) = cached(nodes) else { return };
    let has_queue = |server: &Server| matches!(server.get(QUEUE_KEY), Ok(Some(_)));
    wait_until("the lock is watched", || nodes.servers().iter().any(has_queue));
    nodes.move_slot();
    let _guard = connect(nodes.builder().timeout(LIMIT)).lock(RESOURCE).acquire().unwrap();
    assert_eq!(stats(&locker).cached, 0);
}

on_nodes!(idle_time_and_close_release_the_lease: plain);
fn idle_time_and_close_release_the_lease(nodes: &Nodes) {
    let Some(locker) = cached(nodes) else { return };
    drop(locker.lock(RESOURCE).lease_cache(ms(20)).acquire().unwrap());
    assert_no_residue(nodes);
    cached(nodes).unwrap().close(LIMIT).unwrap();
    assert_no_residue(nodes);
}

on_nodes!(flush_of_a_large_cache_leaves_nothing: single);
fn flush_of_a_large_cache_leaves_nothing(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let Some(locker) = cached(nodes) else { return };
    (0..2 * 1024).for_each(|index| drop(locker.lock((index / 2).to_string()).acquire().unwrap()));
    // The exact number depends on the elapsed time, because an idle lease ends within a minute.
    assert_ne!(stats(&locker).cached, 0);
    assert_eq!(locker.flush(LIMIT), 0);
    assert_no_residue(nodes);
}

on_nodes!(nothing_is_cached_without_notifications: without_tracking, limited_proxy);
fn nothing_is_cached_without_notifications(nodes: &Nodes) {
    let builder = nodes.builder().lease_cache(TTL);
    let locker = connect(builder.clone());
    locker.lock(RESOURCE).acquire().unwrap().release().unwrap();
    assert_eq!(stats(&locker).cached, 0);
    let findings = builder.inspect().unwrap().findings;
    assert!(findings.iter().any(|it| it.kind == FindingKind::NoLeaseCache), "{findings:?}");
}

on_nodes!(sharded_locker_caches_and_local_locker_does_not: in_process);
fn sharded_locker_caches_and_local_locker_does_not(nodes: &Nodes) {
    let local = nodes.builder().lease_cache(TTL).connect_local().unwrap();
    let tokens = [(); 2].map(|()| *local.lock("local").acquire().unwrap().token());
    assert_ne!(tokens[0], tokens[1]);
    let builder = ShardedLocker::builder().settings(unhurried().ttl(TTL).lease_cache(TTL));
    let sharded = builder.group("a", &nodes.urls).connect().unwrap();
    (0..3).for_each(|_| drop(sharded.lock("sharded").acquire().unwrap()));
    assert_eq!(sharded.stats().unwrap().cache_hits, 2);
}
