//! Release notifications on a cluster node.

use std::{
    io::{self, Write},
    os::unix::net::UnixStream,
    thread,
};

use quorlock::{
    RetryPolicy,
    internal::{hash_slot::slot_of, queue::queue_key},
    testing::Server,
};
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

/// The router does not follow `ASK` with an offer, but it does with a plain join.
#[test]
fn waiter_queues_at_the_importing_master() {
    let cluster = Cluster::start(2, &[]);
    cluster.configure("cluster-node-timeout", "60000");
    let name = cluster.name_at(0);
    let queue = String::from_utf8(queue_key(name.as_bytes(), true).unwrap().to_vec()).unwrap();
    let entries = format!("queue:1 0 - -\n{:040} x1 pull waits 1 0 - first", 1);
    cluster.servers[0].command(&["MSET", &name, "holder", &queue, &entries]).unwrap();
    let slot = slot_of(name.as_bytes());
    cluster.move_keys(slot, cluster.begin_to_move(slot, 1), 1);

    let waiter = unhurried().label("second").node(cluster.url()).connect().unwrap();
    let _waiting = waiter.lock(&name).timeout(secs(600)).acquire_async();
    eventually("it is queued", || {
        let mut stream = UnixStream::connect(cluster.servers[1].socket_path()).unwrap();
        write!(stream, "ASKING\r\nGET {queue}\r\nQUIT\r\n").unwrap();
        io::read_to_string(stream).unwrap().contains("second")
    });
}

/// An offer that was not granted frees nothing, so no call has to serve the queue.
#[test]
fn waiter_that_gives_up_runs_only_a_leave_and_a_release() {
    let cluster = Cluster::patient(&Server::builder(), 1);
    let master = &cluster.servers[0];
    master.command(&["SET", "busy", "holder", "PX", "600000"]).unwrap();
    let locker = unhurried().recheck(secs(3600)).node(cluster.url_by(&[0])).connect().unwrap();
    let waiting = locker.lock("busy").timeout(secs(600)).acquire_async();
    eventually("it is queued", || locker.stats().unwrap().queued > 0);
    // This reply follows that to the join.
    locker.lock("free").try_acquire().unwrap().release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);

    reset_calls(&cluster.servers);
    drop(waiting);
    assert_eq!(locker.flush(secs(60)), 0);
    let commands = ["evalsha", "eval", "delex", "delifeq"].map(|name| calls(master, name));
    assert_eq!(commands.iter().sum::<u64>(), 2, "{commands:?}");
}

/// A waiter cannot leave while the keys of its lock are on two masters. The new master cannot
/// publish to its channel, so its entry would get a whole turn in which to respond.
#[test]
fn waiters_that_give_up_during_a_migration_leave_afterwards() {
    let cluster = Cluster::patient(&Server::builder(), 2);
    let name = cluster.name_at(0);
    let queue = String::from_utf8(queue_key(name.as_bytes(), true).unwrap().to_vec()).unwrap();
    let entries = || cluster.get(&queue).unwrap_or_default().lines().skip(1).count();
    let connect = || unhurried().recheck(secs(3600)).node(cluster.url()).connect().unwrap();
    let holder = connect();
    let _guard = holder.lock(&name).ttl(secs(600)).without_keep_alive().try_acquire().unwrap();
    let lockers = [(); 4].map(|()| connect());
    let waits = lockers.each_ref().map(|it| it.lock(&name).timeout(secs(600)).acquire_async());
    eventually("they are queued", || entries() == 4);

    let slot = slot_of(name.as_bytes());
    let from = cluster.begin_to_move(slot, 1);
    let port = cluster.servers[1].port().to_string();
    cluster.servers[from].command(&["MIGRATE", "127.0.0.1", &port, &queue, "0", "5000"]).unwrap();
    drop(waits);
    lockers.iter().for_each(|locker| assert_eq!(locker.flush(secs(60)), 0));
    // The first repetitions fail too.
    thread::sleep(ms(600));
    cluster.move_keys(slot, from, 1);
    cluster.end_move(&[slot], from, 1);
    eventually("they have left", || entries() == 0);
}
