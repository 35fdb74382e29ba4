//! The cases in which a handoff or cache hit would be less safe than a new acquire.

use quorlock::{LockGuard, LockRequest, Locker, ReleaseError};
use test_support::{block_on, cluster::Cluster, ms, unhurried};

use crate::queue::{
    client::{Kind, acquire_slowly, connect},
    nodes::{LIMIT, Nodes, OTHER, RESOURCE, TTL, wait_until},
};

/// Drops `guard` while `request` waits for it, and returns `true` if that was a handoff.
fn is_handed_off(locker: &Locker, guard: LockGuard, request: LockRequest<'_, Locker>) -> bool {
    let _next = request.acquire_async();
    // This waits for the event loop, so the request is in the local queue.
    let before = locker.stats().unwrap().handed_over;
    drop(guard);
    locker.stats().unwrap().handed_over > before
}

on_nodes!(old_token_cannot_affect_the_next_guard: plain, single; long: sentinel, cluster);
fn old_token_cannot_affect_the_next_guard(nodes: &Nodes) {
    let other = connect(nodes.builder());
    for (names, uses_cache) in
        [(&[RESOURCE][..], false), (&[RESOURCE], true), (&[RESOURCE, OTHER], false)]
    {
        let locker = connect(nodes.builder().lease_cache(if uses_cache { TTL } else { ms(0) }));
        let request = |locker: &Locker| match names {
            [name] => locker.lock(*name).timeout(LIMIT),
            _ => locker.lock_all(names.iter().copied()).timeout(LIMIT),
        };
        let first = request(&locker).acquire().unwrap();
        let waiter = (!uses_cache).then(|| request(&locker).acquire_async());
        locker.stats().unwrap();
        let token = *first.token();
        drop(first);
        let next = block_on(waiter.unwrap_or_else(|| request(&locker).acquire_async())).unwrap();

        assert!(request(&other).adopt(&token).is_err(), "{names:?}, {uses_cache}");
        assert!(matches!(request(&other).release(&token), Err(ReleaseError::NotHeld(_))));
        next.extend(TTL).unwrap();
        drop(next);
        // A busy machine can take longer for one round than a streak lasts.
        wait_until("an unread token passes on", || {
            is_handed_off(&locker, request(&locker).acquire().unwrap(), request(&locker))
        });
        locker.close(LIMIT).unwrap();
    }
}

on_nodes!(lock_is_not_handed_off_after_a_restart: single);
fn lock_is_not_handed_off_after_a_restart(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let locker = connect(nodes.builder());
    let guard = acquire_slowly(nodes, &locker, Kind::Exclusive);
    nodes.server_mut(0).restart(quorlock::testing::Data::Wipe).unwrap();
    wait_until("the restart is seen", || locker.stats().unwrap().nodes[0].restarts == 1);
    assert!(!is_handed_off(&locker, guard, locker.lock(RESOURCE)));
}

/// The node stays connected, because the router hides the failure of one master.
#[test]
fn lock_is_not_handed_off_after_a_cluster_failover() {
    let mut cluster = Cluster::start(3, &[0]);
    let locker = unhurried().node(cluster.url()).ttl(TTL).connect().unwrap();
    let name = cluster.name_at(0);
    // A slow grant lets a streak of handoffs outlast the failover.
    cluster.servers[0].command(&["CLIENT", "PAUSE", "500"]).unwrap();
    // Keep-alive would confirm the lock on the new master, which makes a handoff safe again.
    let guard = locker.lock(&name).without_keep_alive().acquire().unwrap();
    cluster.servers[0].kill().unwrap();
    wait_until("the failover is seen", || locker.stats().unwrap().nodes[0].restarts == 1);
    assert!(!is_handed_off(&locker, guard, locker.lock(&name)));
}

on_nodes!(lock_stays_out_of_the_cache_after_a_try: plain, old_acl; long: sentinel, cluster);
fn lock_stays_out_of_the_cache_after_a_try(nodes: &Nodes) {
    let [owner, other] = [(); 2].map(|()| connect(nodes.builder().lease_cache(TTL)));
    wait_until("a try succeeds right after the owner's use", || {
        // The hits make the cache worth its recalls.
        (0..6).for_each(|_| owner.lock(RESOURCE).acquire().unwrap().release().unwrap());
        let is_free = other.lock(RESOURCE).try_acquire().is_ok();
        std::thread::sleep(ms(50));
        is_free
    });
}
