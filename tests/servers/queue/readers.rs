//! Shared locks in the queue.

use std::{
    mem,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use test_support::{
    fake::{Act, Command, Fake},
    secs, unhurried,
};

use crate::queue::{
    client::{
        Kind::{Confirmed, Exclusive, Shared},
        connect, request,
    },
    nodes::{Nodes, PREFIX, RESOURCE, TTL},
    waiters::{Holder, Waiters},
};

on_nodes!(consecutive_readers_are_admitted_together: plain, cluster, old_acl, without_tracking;
    long: sentinel, old_acl_cluster, limited_proxy);
on_nodes!(reader_does_not_overtake_a_waiting_writer);
on_nodes!(downgrade_admits_the_readers_at_the_front);

fn consecutive_readers_are_admitted_together(nodes: &Nodes) {
    let holder = Holder::uncontended(nodes);
    let kinds = [Shared, Shared, Shared, Shared, Exclusive, Shared, Shared];
    let waiters = Waiters::queued(nodes, &kinds);
    holder.release();
    for group in [&[0, 1, 2, 3][..], &[4], &[5, 6]] {
        waiters.expect(group);
    }
    nodes.assert_keys(&[]);
}

fn reader_does_not_overtake_a_waiting_writer(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let reader = request(&locker, Shared).acquire().unwrap();
    let waiters = Waiters::queued(nodes, &[Confirmed, Shared]);
    // The writer's first reservation lapses in this time.
    thread::sleep(secs(1));
    assert!(request(&locker, Shared).try_acquire().unwrap_err().is_contended());
    reader.extend(TTL).unwrap();
    waiters.assert_waiting();
    reader.release().unwrap();
    waiters.assert_served_in_order();
    nodes.assert_keys(&[]);
}

fn downgrade_admits_the_readers_at_the_front(nodes: &Nodes) {
    for is_from_queue in [false, true] {
        let mut holder =
            if is_from_queue { Holder::from_queue(nodes) } else { Holder::uncontended(nodes) };
        let waiters = Waiters::queued(nodes, &[Shared, Shared, Exclusive, Shared]);
        holder.guard.downgrade(TTL).unwrap();
        waiters.expect(&[0, 1]);
        holder.release();
        waiters.expect(&[2]);
        waiters.expect(&[3]);
        nodes.assert_keys(&[]);
    }
}

on_nodes!(readers_are_admitted_when_the_writer_before_them_gives_up: plain);

fn readers_are_admitted_when_the_writer_before_them_gives_up(nodes: &Nodes) {
    let (locker, writer) = (connect(nodes.builder()), connect(nodes.builder()));
    let _reader = request(&locker, Shared).acquire().unwrap();
    let write = request(&writer, Exclusive).acquire_async();
    nodes.wait_for_queue_len(1);
    let waiters = Waiters::queued(nodes, &[Shared, Shared]);
    drop(write);
    waiters.expect(&[0, 1]);
}

on_nodes!(distant_reader_follows_a_later_one_past_a_returning_writer: single);

fn distant_reader_follows_a_later_one_past_a_returning_writer(nodes: &Nodes) {
    pass_a_returning_writer(nodes, Duration::ZERO);
}

// The writer restores its reservation between the reader's claim and its acquire.
on_nodes!(distant_reader_claims_again_if_its_acquire_is_late: single);

fn distant_reader_claims_again_if_its_acquire_is_late(nodes: &Nodes) {
    pass_a_returning_writer(nodes, secs(1));
}

/// Delays the reader's first acquire after the writer's return by `lag`.
fn pass_a_returning_writer(nodes: &Nodes, lag: Duration) {
    let link = Arc::new(Mutex::new(Duration::ZERO));
    let gate = Arc::clone(&link);
    let forward = move |command: &Command| {
        let mut lag = gate.lock().unwrap();
        if command[0] == b"EVALSHA" && command[2] == b"1" {
            thread::sleep(mem::take(&mut *lag));
        }
        Act::Forward
    };
    let proxy = Fake::start(nodes.servers()[0].tcp_url(), forward).unwrap();
    let (locker, writer) = (connect(nodes.builder()), connect(nodes.builder().label("writer")));
    let _reader = request(&locker, Shared).acquire().unwrap();
    let write = request(&writer, Exclusive).acquire_async();
    nodes.wait_for_queue_len(1);
    let mut waiters = Waiters::new();
    waiters.queue(nodes, unhurried().node(proxy.url()).key_prefix(PREFIX).ttl(TTL), Shared);
    waiters.queue(nodes, nodes.builder(), Shared);

    let mut delay = link.lock().unwrap();
    *delay = lag;
    drop(write);
    waiters.expect(&[1]);
    let _write = request(&writer, Exclusive).acquire_async();
    nodes.wait_until_queued(RESOURCE, "writer");
    drop(delay);
    waiters.expect(&[0]);
}
