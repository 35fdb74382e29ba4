//! Release notifications on a cluster node.

use std::thread;

use quorlock::{
    RetryPolicy,
    internal::{hash_slot::slot_of, queue::queue_key},
};
use test_support::{
    block_on, calls,
    cluster::Cluster,
    eventually,
    features::{TRACKING, lacks},
    ms, on_all, reset_calls, secs, unhurried,
};

/// A slow master delays the waiter's `PTTL` reply. If the notification overtook that reply, the
/// waiter would consider the lock held until its next recheck.
#[test]
fn notification_does_not_overtake_a_delayed_reply() {
    let cluster = Cluster::start(2, &[]);
    if lacks(&cluster.servers[0], TRACKING) {
        return;
    }
    on_all(&cluster.servers, &["CONFIG", "SET", "cluster-node-timeout", "60000"]);
    let name = cluster.name_at(0);
    // Neither a retry nor a recheck may wake the waiter.
    let builder = unhurried().retry(RetryPolicy::jittered(secs(30), secs(60))).recheck(secs(3600));
    let connect = || builder.clone().node(cluster.url()).connect().unwrap();
    let (holder, waiter) = (connect(), connect());
    waiter.lock(&name).try_acquire().unwrap().release().unwrap();
    let guard = holder.lock(&name).ttl(secs(3600)).try_acquire().unwrap();
    reset_calls(&cluster.servers);

    cluster.servers[1].pause().unwrap();
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&name).timeout(secs(20)).acquire());
        eventually("the waiter reads the TTL", || calls(&cluster.servers[0], "pttl") > 0);
        guard.release().unwrap();
        // Lets the notification arrive first. The test must pass in either order.
        thread::sleep(ms(50));
        cluster.servers[1].resume().unwrap();
        waiting.join().unwrap().unwrap().release().unwrap();
    });
    assert!(waiter.stats().unwrap().told > 0, "the notification triggers an attempt");
}

/// The router does not follow `ASK` with an offer, but it does with a plain join.
#[test]
fn waiter_queues_at_the_importing_master() {
    let cluster = Cluster::start(2, &[]);
    cluster.configure("cluster-node-timeout", "60000");
    let name = cluster.name_at(0);
    let connect = |label| unhurried().label(label).node(cluster.url()).connect().unwrap();
    let [holder, first, second] = ["holder", "first", "second"].map(connect);
    let guard = holder.lock(&name).ttl(secs(3600)).try_acquire().unwrap();
    let queue = String::from_utf8(queue_key(name.as_bytes(), true).unwrap().to_vec()).unwrap();
    let has = |label| cluster.get(&queue).is_some_and(|queue| queue.contains(label));
    let waiting = first.lock(&name).timeout(secs(60)).acquire_async();
    eventually("the first is queued", || has("first"));

    let slot = slot_of(name.as_bytes());
    cluster.move_keys(slot, cluster.begin_to_move(slot, 1), 1);
    let _waiting = second.lock(&name).timeout(secs(60)).acquire_async();
    let status = || unhurried().node(cluster.url()).status(&name).unwrap();
    eventually("both are queued", || status()[0].queue().is_ok_and(|it| it.len() == 2));
    cluster.end_move(&[slot], 0, 1);
    guard.release().unwrap();
    block_on(waiting).unwrap();
}
