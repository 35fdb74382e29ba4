//! Lockers that have finished leave nothing on the servers, and send them nothing.

use std::{
    io::Write,
    net::{Ipv4Addr, TcpStream},
    thread,
};

use quorlock::{internal::script::Script, testing::Server};
use test_support::{
    all_have, block_on,
    features::{TRACKING, lacks},
    ms, on_all, tracked_names,
};

use crate::queue::{
    client::{Kind, connect},
    nodes::{KEY, LIMIT, Nodes, QUEUE_KEY, RESOURCE, wait_until},
    waiters::{Holder, Waiters},
};

#[test]
fn waiter_that_leaves_removes_the_names_of_absent_keys_from_the_tracking_table() {
    let server = Server::builder().start().unwrap();
    if lacks(&server, TRACKING) {
        return;
    }
    let mut watcher = TcpStream::connect((Ipv4Addr::LOCALHOST, server.port())).unwrap();
    for memory in ["0", "1"] {
        server.command(&["CONFIG", "SET", "maxmemory", memory]).unwrap();
        write!(watcher, "HELLO 3\r\nCLIENT TRACKING ON\r\nMGET {KEY} {QUEUE_KEY}\r\n").unwrap();
        wait_until("the names are tracked", || tracked_names(&server) == 2);
        let (script, ticket) = (Script::Queue.source(), "1".repeat(40));
        server.command(&["EVAL", script, "2", KEY, QUEUE_KEY, "leave", &ticket, ""]).unwrap();
        let values = [KEY, QUEUE_KEY].map(|key| server.get(key).unwrap());
        assert_eq!((tracked_names(&server), values), (0, [None, None]), "maxmemory {memory}");
    }
}

#[test]
fn names_that_were_waited_for_leave_the_tracking_table() {
    const NAMES: usize = 40;
    let mut nodes = Nodes::single();
    nodes.stop_monitors();
    let server = &nodes.servers()[0];
    if lacks(server, TRACKING) {
        return;
    }
    let tracked = || tracked_names(server);
    for wait_queue in [true, false] {
        let [holder, waiter] = [(); 2].map(|()| connect(nodes.builder().wait_queue(wait_queue)));
        let names = || (0..NAMES).map(|index| format!("{wait_queue}/{index}"));
        let held: Vec<_> = names().map(|name| holder.lock(name).acquire().unwrap()).collect();
        let mut waiting: Vec<_> = names().map(|name| waiter.lock(name).acquire_async()).collect();
        wait_until("every name is tracked", || tracked() >= NAMES);
        waiting.truncate(NAMES * 3 / 4);
        waiter.flush(LIMIT);
        drop(held);
        waiting.into_iter().for_each(|future| block_on(future).unwrap().release().unwrap());
        assert_eq!((holder.flush(LIMIT), waiter.flush(LIMIT)), (0, 0));
        nodes.assert_keys(&[]);
        assert_eq!(tracked(), 0, "wait_queue({wait_queue})");
    }
}

on_nodes!(idle_lockers_fall_silent_on_a_full_node: plain);

fn idle_lockers_fall_silent_on_a_full_node(nodes: &Nodes) {
    let full = &nodes.servers()[..1];
    let Holder { guard, locker: _locker } = Holder::uncontended(nodes);
    all_have(nodes.servers(), KEY);
    let waiters = Waiters::queued(nodes, &[Kind::Exclusive, Kind::Shared, Kind::Confirmed]);
    wait_until("all nodes list the waiters", || nodes.queues(RESOURCE)[0] == waiters.labels());
    on_all(full, &["CONFIG", "SET", "maxmemory", "1"]);
    guard.release().unwrap();
    waiters.serve_all();
    wait_until("the lockers are silent", || {
        thread::sleep(ms(400));
        nodes.take_commands(0).is_empty()
    });
    assert_eq!(full[0].get(QUEUE_KEY).unwrap(), None);
    nodes.assert_keys(&[]);
}
