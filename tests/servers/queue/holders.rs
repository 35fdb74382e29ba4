//! Listing the holders that a quorum confirms.

use quorlock::{AcquireError, Holder, InvalidRequest, Locker, ShardedLocker};
use test_support::{block_on, on_all, secs, unhurried};

use crate::queue::{
    client::connect,
    nodes::{KEY, LIMIT, Nodes, OTHER, PREFIX, RESOURCE, TTL, wait_until},
    watching::requests,
};

fn labels(holders: &[Holder]) -> Vec<&str> {
    holders.iter().map(|holder| holder.label.as_deref().unwrap_or("-")).collect()
}

fn listed(locker: &Locker) -> Vec<String> {
    let holders = locker.confirmed_holders(RESOURCE).unwrap();
    labels(&holders).into_iter().map(str::to_owned).collect()
}

/// Stores one of `values` on each node. An empty value deletes the key.
fn store(nodes: &Nodes, values: [&str; 3]) {
    for (server, value) in nodes.servers().iter().zip(values) {
        match value {
            "" => server.command(&["DEL", KEY]).unwrap(),
            value => server.command(&["SET", KEY, value]).unwrap(),
        };
    }
}

on_nodes!(every_locker_names_the_holder_of_every_kind:
    plain, single, sentinel, cluster, old_acl; long: old_acl_cluster, limited_proxy);
fn every_locker_names_the_holder_of_every_kind(nodes: &Nodes) {
    let holder = connect(nodes.builder().label("10.0.0.7:8080"));
    let other = connect(nodes.builder());
    let local = nodes.builder().connect_local().unwrap();
    let settings = unhurried().key_prefix(PREFIX).ttl(TTL);
    let sharded = ShardedLocker::builder().settings(settings).group("a", &nodes.urls);
    let sharded = sharded.connect().unwrap();
    let answers = || {
        let answers = [
            holder.confirmed_holders(RESOURCE),
            other.confirmed_holders(RESOURCE),
            block_on(other.confirmed_holders_async(RESOURCE)),
            local.confirmed_holders(RESOURCE),
            sharded.confirmed_holders(RESOURCE),
            block_on(sharded.confirmed_holders_async(RESOURCE)),
        ];
        answers.map(Result::unwrap)
    };
    for request in requests(&holder) {
        assert!(answers().iter().all(Vec::is_empty));
        let guard = request.acquire().unwrap();
        for holders in answers() {
            assert_eq!(labels(&holders), ["10.0.0.7:8080"]);
            assert_eq!(&*holders[0].token, guard.token().as_str());
            assert!(holders[0].remaining.is_some_and(|it| it <= TTL), "{holders:?}");
        }
        guard.release().unwrap();
    }
}

// The simulated nodes store no label with an exclusive lock.
on_nodes!(simulated_nodes_list_the_token: in_process);
fn simulated_nodes_list_the_token(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for request in requests(&locker) {
        let guard = request.acquire().unwrap();
        let holders = locker.confirmed_holders(RESOURCE).unwrap();
        let tokens: Vec<_> = holders.iter().map(|holder| &*holder.token).collect();
        assert_eq!(tokens, [guard.token().as_str()]);
        guard.release().unwrap();
    }
}

on_nodes!(query_is_one_round_trip_on_open_connections: single);
fn query_is_one_round_trip_on_open_connections(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    on_all(nodes.servers(), &["SET", KEY, "holder"]);
    nodes.take_commands(0);
    assert!(locker.is_locked(RESOURCE).unwrap());
    assert_eq!(listed(&locker), ["-"]);
    let commands = nodes.take_commands(0);
    let names: Vec<_> = commands.iter().map(|line| line.split('"').nth(1).unwrap()).collect();
    assert_eq!(names, ["GETRANGE", "PTTL", "GETRANGE"]);
    let client = |line: &str| line.split(' ').nth(2).unwrap().to_owned();
    assert!(commands.iter().all(|line| client(line) == client(&commands[0])), "{commands:?}");

    // Both commands leave before any reply arrives.
    let proxy = quorlock::testing::Proxy::start(&nodes.urls[0]).unwrap();
    let locker = connect(unhurried().node(proxy.url()).key_prefix(PREFIX));
    nodes.servers()[0].pause().unwrap();
    let answer = locker.confirmed_holders_async(RESOURCE);
    let read = format!("GETRANGE\r\n${}\r\n{KEY}", KEY.len());
    let ttl = format!("PTTL\r\n${}\r\n{KEY}", KEY.len());
    wait_until("both are sent", || {
        [&read, &ttl].iter().all(|it| proxy.has_sent_on_open_connection(it.as_bytes()))
    });
    nodes.servers()[0].resume().unwrap();
    assert_eq!(block_on(answer).unwrap().len(), 1);
}

on_nodes!(one_stopped_node_is_tolerated_and_two_are_an_error: plain);
fn one_stopped_node_is_tolerated_and_two_are_an_error(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let locker =
        connect(nodes.builder().label("ann").node_timeout(secs(1)).connect_timeout(secs(1)));
    let guard = locker.lock(RESOURCE).acquire().unwrap();
    wait_until("all nodes have the lock", || nodes.all_list(&[*guard.token()]));
    nodes.server_mut(0).kill().unwrap();
    assert_eq!(listed(&locker), ["ann"]);
    assert_eq!(locker.confirmed_holders(OTHER).unwrap(), []);
    nodes.server_mut(1).kill().unwrap();
    for resource in [RESOURCE, OTHER] {
        let result = locker.confirmed_holders(resource);
        assert!(matches!(result, Err(AcquireError::NoQuorum(_))), "{result:?}");
    }
}

on_nodes!(nodes_that_disagree_confirm_only_a_majority: plain);
fn nodes_that_disagree_confirm_only_a_majority(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    for (values, expected) in [
        (["a", "b", "a"], &["a"][..]),
        (["", "b", "b"], &["b"]),
        (["a", "b", "c"], &[]),
        (["a", "b", ""], &[]),
        (["a", "", ""], &[]),
    ] {
        store(nodes, values);
        let holders = locker.confirmed_holders(RESOURCE).unwrap();
        let tokens: Vec<_> = holders.iter().map(|holder| &*holder.token).collect();
        assert_eq!(tokens, expected, "{values:?}");
    }
}

on_nodes!(slow_node_is_awaited_only_if_it_can_confirm_a_reader: plain);
fn slow_node_is_awaited_only_if_it_can_confirm_a_reader(nodes: &Nodes) {
    let locker = connect(nodes.builder().node_timeout(LIMIT * 2));
    let ann = "shared:1\nr 9 1 aa ann";
    let both = "shared:1\nr 9 1 aa ann\nr 9 2 bb bob";
    let slow = &nodes.servers()[2];
    store(nodes, [ann, ann, both]);
    slow.pause().unwrap();
    assert_eq!(listed(&locker), ["ann"]);
    slow.resume().unwrap();

    store(nodes, [both, ann, both]);
    slow.pause().unwrap();
    let answer = locker.confirmed_holders_async(RESOURCE);
    // The fast nodes answer this later query after the first.
    assert!(!locker.is_locked(OTHER).unwrap());
    slow.resume().unwrap();
    assert_eq!(labels(&block_on(answer).unwrap()), ["ann", "bob"]);
}

on_nodes!(reservation_is_not_a_holder: plain);
fn reservation_is_not_a_holder(nodes: &Nodes) {
    let reader = connect(nodes.builder().label("reader"));
    let writer = connect(nodes.builder().label("writer"));
    let guard = reader.lock(RESOURCE).shared().acquire().unwrap();
    let waiting = writer.lock(RESOURCE).acquire_async();
    let is_reserved = |server: &quorlock::testing::Server| {
        server.get(KEY).unwrap().is_some_and(|value| value.contains("\nw "))
    };
    wait_until("the key is reserved", || nodes.servers().iter().all(is_reserved));
    assert_eq!(listed(&reader), ["reader"]);
    drop(guard);
    let guard = block_on(waiting).unwrap();
    assert_eq!(listed(&reader), ["writer"]);
    guard.release().unwrap();
    writer.close(LIMIT).unwrap();

    let reserved = format!("shared:1\nw 9 1 {}", "0".repeat(40));
    store(nodes, [&reserved; 3].map(String::as_str));
    assert!(reader.is_locked(RESOURCE).unwrap());
    assert_eq!(listed(&reader), [""; 0]);
}

on_nodes!(minimum_hold_lists_the_former_holder: plain);
fn minimum_hold_lists_the_former_holder(nodes: &Nodes) {
    let locker = connect(nodes.builder().label("ann"));
    let mut guard = locker.lock(RESOURCE).acquire().unwrap();
    guard.at_least(TTL * 2).unwrap();
    guard.release().unwrap();
    let holders = locker.confirmed_holders(RESOURCE).unwrap();
    assert_eq!(labels(&holders), ["ann"]);
    assert!(holders[0].remaining > Some(TTL), "{holders:?}");
}

on_nodes!(cached_lock_has_no_holder_for_its_own_locker: plain);
fn cached_lock_has_no_holder_for_its_own_locker(nodes: &Nodes) {
    if !nodes.can_track() {
        return;
    }
    let locker = connect(nodes.builder().label("ann").lease_cache(LIMIT * 2));
    drop(locker.lock(RESOURCE).acquire().unwrap());
    wait_until("the lease is cached", || locker.stats().unwrap().cached == 1);
    assert_eq!(listed(&locker), [""; 0]);
    assert_eq!(listed(&connect(nodes.builder())), ["ann"]);
}

on_nodes!(foreign_value_is_an_escaped_token_without_a_label: single);
fn foreign_value_is_an_escaped_token_without_a_label(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    on_all(nodes.servers(), &["SET", KEY, "host 7\n\x1b"]);
    let holders = locker.confirmed_holders(RESOURCE).unwrap();
    let [Holder { token, label: None, remaining: None, .. }] = &holders[..] else {
        panic!("{holders:?}");
    };
    assert_eq!(&**token, r"host 7\n\x1b");

    on_all(nodes.servers(), &["SET", KEY, &"x".repeat(80_000)]);
    assert_eq!(locker.confirmed_holders(RESOURCE).unwrap()[0].token.len(), 64 * 1024);

    on_all(nodes.servers(), &["DEL", KEY]);
    on_all(nodes.servers(), &["HSET", KEY, "owner", "1"]);
    assert!(locker.is_locked(RESOURCE).unwrap());
    assert_eq!(listed(&locker), [""; 0]);
}

on_nodes!(full_list_of_readers_is_complete: plain);
fn full_list_of_readers_is_complete(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let label = "x".repeat(64);
    let locker = connect(nodes.builder().label(&label).hand_overs(0));
    let read = || locker.lock(RESOURCE).shared().try_acquire();
    let guards: Vec<_> = (0..100).map(|_| read().unwrap()).collect();
    assert!(read().unwrap_err().is_contended());
    let holders = locker.confirmed_holders(RESOURCE).unwrap();
    assert_eq!(labels(&holders), [&label; 100]);
    for guard in &guards {
        assert!(holders.iter().any(|holder| &*holder.token == guard.token().as_str()));
    }
}

on_nodes!(expired_reader_is_omitted_unless_pttl_is_denied: old_acl);
fn expired_reader_is_omitted_unless_pttl_is_denied(nodes: &Nodes) {
    let ann = connect(nodes.builder().label("ann"));
    let bob = connect(nodes.builder().label("bob"));
    let guards = [&ann, &bob].map(|locker| locker.lock(RESOURCE).shared().acquire().unwrap());
    let tokens = guards.each_ref().map(|guard| *guard.token());
    wait_until("all nodes list both readers", || nodes.all_list(&tokens));
    // No client writes the list again, so the entry stays after its expiry.
    on_all(nodes.servers(), &["APPEND", KEY, "\nr 9 1 bb crashed"]);
    assert_eq!(listed(&ann).len(), 2);
    on_all(nodes.servers(), &["ACL", "SETUSER", "quorlock", "-pttl"]);
    let holders = ann.confirmed_holders(RESOURCE).unwrap();
    assert_eq!((holders.len(), labels(&holders)[0]), (3, "crashed"));
    assert!(holders.iter().all(|holder| holder.remaining.is_none()));
}

on_nodes!(bad_name_and_closed_locker_are_errors: single);
fn bad_name_and_closed_locker_are_errors(nodes: &Nodes) {
    let locker = connect(nodes.builder());
    let result = locker.confirmed_holders("");
    assert!(matches!(result, Err(AcquireError::InvalidRequest(InvalidRequest::EmptyResource))));
    locker.clone().close(LIMIT).unwrap();
    assert!(matches!(locker.confirmed_holders(RESOURCE), Err(AcquireError::Closed)));
}
