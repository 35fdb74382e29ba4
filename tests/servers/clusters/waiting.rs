//! Release notifications on a cluster node.

use std::thread;

use quorlock::RetryPolicy;
use test_support::{
    calls,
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
