//! `ShardedLocker` on real servers: routing, group outages and shutdown.

use std::thread;

use quorlock::{
    AcquireError, CloseError, ConnectError, KeepAlive, KeyState, LockGuard, LostReason,
    ShardedBuilder, ShardedLocker, Vote,
    testing::{Server, Servers},
};
use test_support::{
    bare_urls, eventually, labelled, ms, occupancy::Occupancy, secs, size, unhurried, values,
};

/// Starts two groups of three servers and returns them with a builder for both.
fn two_groups() -> ([Servers; 2], ShardedBuilder) {
    let groups = [Servers::start(3).unwrap(), Servers::start(3).unwrap()];
    let builder =
        ShardedLocker::builder().group("a", groups[0].tcp_urls()).group("b", groups[1].tcp_urls());
    let builder = builder.settings(unhurried());
    (groups, builder)
}

/// Connects and waits for every node, because `connect` waits only for a quorum.
fn connect(builder: ShardedBuilder) -> ShardedLocker {
    let locker = builder.connect().unwrap();
    eventually("every node is connected", || {
        locker.stats().unwrap().nodes.iter().all(|node| node.ready)
    });
    locker
}

/// Returns the first `count` resource names that map to `group`.
fn resources(locker: &ShardedLocker, group: &str, count: usize) -> Vec<String> {
    let all = (0..).map(|i| format!("orders/{i}"));
    all.filter(|resource| locker.group_of(resource) == group).take(count).collect()
}

fn keys(servers: &[Server]) -> Vec<i64> {
    servers.iter().map(size).collect()
}

#[test]
fn sharded_locker_is_clone_send_and_sync() {
    fn goes_anywhere<T: Clone + Send + Sync + 'static>() {}
    goes_anywhere::<ShardedLocker>();
}

#[test]
fn keys_are_stored_only_in_their_group() {
    let ([a, b], builder) = two_groups();
    let settings = unhurried().ttl(secs(60)).key_prefix("p/");
    let locker = connect(builder.settings(settings));
    assert_eq!(locker.groups().collect::<Vec<_>>(), ["a", "b"]);
    let names: Vec<_> = (0..40).map(|i| format!("orders/{i}")).collect();
    let guards: Vec<_> =
        names.iter().map(|name| locker.lock(name).try_acquire().unwrap()).collect();
    let mut counts = [0, 0];
    for (name, guard) in names.iter().zip(&guards) {
        let (own, other) = match locker.group_of(name) {
            "a" => (&a, &b),
            group => {
                assert_eq!(group, "b");
                (&b, &a)
            }
        };
        counts[usize::from(std::ptr::eq(own, &b))] += 1;
        let key = format!("p/{name}");
        // A quorum has the key now, and the third node follows shortly.
        eventually("the key is on each server of the group", || {
            let expected = Some(labelled(guard.token()));
            values(own, &key).iter().all(|value| *value == expected)
        });
        assert_eq!(values(other, &key), [None, None, None], "{name}");
        assert!(guard.validity() > secs(30), "the settings count");
    }
    assert!(counts.iter().all(|count| *count >= 10), "{counts:?}");

    let stats = locker.stats().unwrap();
    assert_eq!((stats.acquired, stats.nodes.len()), (40, 6));
    for (group, count) in ["a", "b"].into_iter().zip(counts) {
        assert_eq!(locker.group_stats(group).unwrap().acquired, count);
    }
    assert!(locker.group_stats("c").is_none());
    let nodes: Vec<_> = stats.nodes.iter().map(|node| format!("redis://{}", node.name)).collect();
    assert_eq!(nodes, [bare_urls(&a), bare_urls(&b)].concat());
    assert!(format!("{locker:?}").contains(&format!("127.0.0.1:{}", b[2].port())));

    drop(guards);
    locker.close(secs(60)).unwrap();
    for group in [&a, &b] {
        assert_eq!(keys(group), [0; 3]);
    }
}

#[test]
fn lock_is_exclusive_regardless_of_group_and_node_order() {
    let (groups, builder) = two_groups();
    let reversed = |servers: &Servers| servers.tcp_urls().into_iter().rev().collect::<Vec<_>>();
    let other =
        ShardedLocker::builder().group("b", reversed(&groups[1])).group("a", reversed(&groups[0]));
    let (one, other) = (connect(builder), connect(other.settings(unhurried())));
    for i in 0..100 {
        let resource = format!("orders/{i}");
        assert_eq!(one.group_of(&resource), other.group_of(&resource));
        let guard = one.lock(&resource).try_acquire().unwrap();
        assert!(other.lock(&resource).try_acquire().unwrap_err().is_contended());
        guard.release().unwrap();
    }
    let resources = [resources(&one, "a", 1), resources(&one, "b", 1)].concat();
    let inside = <[Occupancy; 2]>::default();
    thread::scope(|scope| {
        for i in 0..8 {
            let (locker, resources, inside) = ([&one, &other][i % 2], &resources, &inside);
            scope.spawn(move || {
                for round in 0..10 {
                    let at = (i / 2 + round) % 2;
                    let request = locker.lock(&resources[at]).timeout(secs(60));
                    let guard = request.acquire().unwrap();
                    inside[at].hold_for(ms(1));
                    guard.release().unwrap();
                }
            });
        }
    });
    let acquired = one.stats().unwrap().acquired + other.stats().unwrap().acquired;
    assert_eq!(acquired, 100 + 80);
}

#[test]
fn group_outage_affects_only_its_own_resources() {
    let ([_a, mut b], builder) = two_groups();
    let locker = connect(builder);
    let [of_a, of_b] = ["a", "b"].map(|group| resources(&locker, group, 20));
    for server in b.iter_mut() {
        server.kill().unwrap();
    }
    eventually("the connections are gone", || {
        locker.group_stats("b").unwrap().nodes.iter().all(|node| !node.ready)
    });
    for resource in &of_b {
        let error = locker.lock(resource).try_acquire().unwrap_err();
        let AcquireError::NoQuorum(attempt) = &error else { panic!("{error:?}") };
        // The attempt settles after two failures. The third node may still be reconnecting.
        assert!(attempt.failed() >= 2, "{error}");
        let names: Vec<_> = attempt.votes().map(|(name, _)| format!("redis://{name}")).collect();
        assert_eq!(names, bare_urls(&b));
        for (name, vote) in attempt.votes() {
            assert_eq!(error.to_string().contains(name), vote.error().is_some(), "{error}");
        }
    }
    for resource in &of_a {
        let guard = locker.lock(resource).try_acquire().unwrap();
        assert!(guard.attempt().votes().all(|(_, vote)| !matches!(vote, Vote::Failed(_))));
        guard.release().unwrap();
    }
    let stats = locker.stats().unwrap();
    assert_eq!((stats.acquired, stats.no_quorum), (20, 20));
    for server in b.iter_mut() {
        server.restart(quorlock::testing::Data::Wipe).unwrap();
    }
    locker.lock(&of_b[0]).timeout(secs(20)).acquire().unwrap().release().unwrap();
}

#[test]
fn connect_error_names_the_group_without_a_quorum() {
    let ([_a, mut b], builder) = two_groups();
    b[0].kill().unwrap();
    builder.clone().connect().unwrap();
    b[2].kill().unwrap();
    let error = builder.settings(unhurried().connect_timeout(secs(2))).connect().unwrap_err();
    let ConnectError::Group { group, error: cause } = &error else { panic!("{error:?}") };
    assert_eq!(&**group, "b");
    let ConnectError::NoQuorum(attempt) = &**cause else { panic!("{cause:?}") };
    assert_eq!((attempt.granted(), attempt.failed()), (1, 2));
    let text = error.to_string();
    assert!(text.starts_with("group \"b\": connected to 1 of 3 nodes (need 2) in "), "{text}");
    assert!(text.contains(&format!("127.0.0.1:{}: ", b[2].port())), "{text}");
}

#[test]
fn status_queries_the_group_of_the_resource() {
    let (groups, builder) = two_groups();
    let builder = builder.settings(unhurried().key_prefix("p/"));
    let locker = connect(builder.clone());
    for (group, servers) in ["a", "b"].into_iter().zip(&groups) {
        let resource = resources(&locker, group, 1).remove(0);
        let guard = locker.lock(&resource).try_acquire().unwrap();
        let status = builder.clone().status(&resource).unwrap();
        let names: Vec<_> = status.iter().map(|node| format!("redis://{}", node.name())).collect();
        assert_eq!(names, bare_urls(servers));
        let ours = |state: &KeyState| match state {
            KeyState::Held { token, .. } => **token == *guard.token().as_str(),
            _ => false,
        };
        assert!(status.iter().filter(|node| ours(node.state())).count() >= 2, "{status:?}");
    }
    assert_eq!(builder.status("").unwrap_err().to_string(), "resource: empty");
}

#[test]
fn keep_alive_and_close_cover_every_group() {
    let (groups, builder) = two_groups();
    let locker = connect(builder);
    let names = [resources(&locker, "a", 1), resources(&locker, "b", 1)].concat();
    let request = |i: usize| locker.lock(&names[i]).ttl(secs(3)).keep_alive(KeepAlive::default());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let guards: Vec<LockGuard> = runtime.block_on(async {
        let guards = [request(0).acquire_async(), request(1).try_acquire_async()];
        let [one, other] = guards;
        vec![one.await.unwrap(), other.await.unwrap()]
    });
    // Extensions are a third of the TTL apart, so the locks would have expired without them.
    let extended = |group| locker.group_stats(group).unwrap().extended;
    eventually("both are extended", || ["a", "b"].iter().all(|group| extended(group) >= 4));
    assert!(guards.iter().all(LockGuard::is_valid));
    let waiter = locker.lock(&names[1]).timeout(secs(60)).acquire_async();

    let copy = locker.clone();
    let closing = copy.close_async(secs(20));
    for guard in guards {
        assert_eq!(guard.lost_signal().wait(), LostReason::Closed);
    }
    runtime.block_on(closing).unwrap();
    assert!(matches!(runtime.block_on(waiter), Err(AcquireError::Closed)));
    for (servers, name) in groups.iter().zip(&names) {
        assert_eq!(values(servers, name), [None, None, None]);
        assert!(matches!(locker.lock(name).try_acquire(), Err(AcquireError::Closed)));
    }
    assert!(locker.stats().is_none());
    assert_eq!(locker.close(secs(5)), Err(CloseError::Closed));
}

#[test]
fn close_sums_unconfirmed_releases() {
    let (groups, builder) = two_groups();
    let locker = connect(builder);
    let names = [resources(&locker, "a", 2), resources(&locker, "b", 3)].concat();
    let guards: Vec<_> =
        names.iter().map(|name| locker.lock(name).try_acquire().unwrap()).collect();
    for servers in &groups {
        servers[..2].iter().for_each(|server| server.pause().unwrap());
    }
    drop(guards);
    assert_eq!(locker.flush(ms(500)), 5);
    assert_eq!(locker.close(ms(500)), Err(CloseError::Unconfirmed { releases: 5 }));
    for servers in &groups {
        servers[..2].iter().for_each(|server| server.resume().unwrap());
    }
    for servers in &groups {
        eventually("it was sent all the same", || keys(servers) == [0; 3]);
    }
}

#[test]
fn guards_outlive_the_sharded_locker() {
    let (_groups, builder) = two_groups();
    let locker = connect(builder);
    let names = [resources(&locker, "a", 1), resources(&locker, "b", 1)].concat();
    let guards: Vec<_> =
        names.iter().map(|name| locker.lock(name).try_acquire().unwrap()).collect();
    drop(locker);
    for guard in guards {
        guard.extend(secs(5)).unwrap();
        guard.release().unwrap();
    }
}
