//! The cause that an error names, for each kind of lock and node.

use std::{panic, thread};

use quorlock::{AcquireError, Drift};
use test_support::{
    block_on, eventually,
    features::{ACL, lacks},
    ms, on_all, secs,
    stalls::assert_order,
    unhurried,
};

use crate::queue::{
    client::{Api, Client, Kind, connect, request},
    nodes::{LIMIT, Nodes, PREFIX, RESOURCE, TTL},
};

/// Pairs of an outer lock and an inner one that must wait for it.
const NESTED: [(Kind, Kind); 7] = [
    (Kind::Exclusive, Kind::Exclusive),
    (Kind::Exclusive, Kind::Shared),
    (Kind::Exclusive, Kind::Leader),
    (Kind::Shared, Kind::Confirmed),
    (Kind::Multi, Kind::Multi),
    (Kind::Permit(1), Kind::Permit(1)),
    (Kind::Slot(1), Kind::Slot(1)),
];

#[track_caller]
fn assert_names_locker(error: &AcquireError, is_named: bool) {
    // In a stall, the timeout can precede the refusal.
    assert_order(error.is_contended(), error);
    let text = error.to_string();
    assert_order(text.contains("this locker") == is_named, &text);
    assert_eq!(text.contains("not reentrant"), is_named, "{text}");
}

on_nodes!(locker_without_a_guard_is_not_blamed: plain, sentinel, cluster);
fn locker_without_a_guard_is_not_blamed(nodes: &Nodes) {
    let holder = connect(nodes.builder());
    let locker = connect(nodes.builder());
    let _guard = holder.lock(RESOURCE).acquire().unwrap();
    assert_names_locker(&locker.wait_until_free(RESOURCE, ms(100)).unwrap_err(), false);
    let _first = locker.lock(RESOURCE).acquire_async();
    let second = locker.lock(RESOURCE).timeout(ms(300)).acquire();
    assert_names_locker(&second.unwrap_err(), false);
}

on_nodes!(valid_guard_of_any_kind_is_named: plain; long: sentinel, cluster);
fn valid_guard_of_any_kind_is_named(nodes: &Nodes) {
    for (index, (outer, inner)) in NESTED.into_iter().enumerate() {
        let builder = nodes.builder().key_prefix(format!("{PREFIX}{index}/"));
        let client = Client::connect(builder, Api::alternating(index, inner));
        let _guard = client.acquire(outer);
        assert_names_locker(&client.try_acquire(inner).err().unwrap(), true);
        assert_names_locker(&client.wait(inner, ms(300)).err().unwrap(), true);
    }
}

on_nodes!(guard_that_expires_during_the_wait_is_named: plain; long: sentinel, cluster);
fn guard_that_expires_during_the_wait_is_named(nodes: &Nodes) {
    // A guard is valid for a second, and its keys outlast the test.
    let drift = Drift::new(0, TTL - secs(1));
    let nest = |prefix: String, api, outer, inner| {
        let builder = nodes.builder().key_prefix(prefix).drift(drift).without_keep_alive();
        let client = Client::connect(builder, api);
        let _guard = client.acquire(outer);
        let error = client.wait(inner, ms(1500)).err().unwrap();
        assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
        assert_names_locker(&error, true);
        assert!(error.to_string().contains("expired"), "{error}");
        // The guard had expired before this request started.
        assert_names_locker(&client.try_acquire(inner).err().unwrap(), false);
    };
    thread::scope(|scope| {
        let mut threads = Vec::new();
        // A leader rejects a validity that is shorter than its keep-alive interval.
        let pairs = NESTED.into_iter().filter(|(_, inner)| *inner != Kind::Leader);
        for (index, (outer, inner)) in pairs.enumerate() {
            for api in [Api::Locker, Api::LocalLocker] {
                let prefix = format!("{PREFIX}{index}/{api:?}/");
                threads.push(scope.spawn(move || nest(prefix, api, outer, inner)));
            }
        }
        for thread in threads {
            if let Err(payload) = thread.join() {
                panic::resume_unwind(payload);
            }
        }
    });
}

on_nodes!(expired_guard_is_still_named_after_many_others_have_expired: plain);
fn expired_guard_is_still_named_after_many_others_have_expired(nodes: &Nodes) {
    let locker = connect(nodes.builder().drift(Drift::new(0, TTL - secs(1))).without_keep_alive());
    let _outer = locker.lock(RESOURCE).acquire().unwrap();
    let inner = locker.lock(RESOURCE).timeout(secs(2)).acquire_async();
    let _others: Vec<_> =
        (0..20).map(|it| locker.lock(it.to_string()).acquire().unwrap()).collect();
    assert_names_locker(&block_on(inner).unwrap_err(), true);
}

on_nodes!(expired_readers_that_shared_an_entry_are_named: plain);
fn expired_readers_that_shared_an_entry_are_named(nodes: &Nodes) {
    let other = connect(nodes.builder());
    let _theirs = request(&other, Kind::Shared).acquire().unwrap();
    let locker = connect(nodes.builder());
    let read =
        || request(&locker, Kind::Shared).ttl(secs(1)).without_keep_alive().acquire().unwrap();
    let mut readers: Vec<_> = (0..4).map(|_| read()).collect();
    // Only the later readers share an entry.
    let _last = readers.pop();
    drop(readers);
    assert_names_locker(&locker.lock(RESOURCE).timeout(ms(1500)).acquire().unwrap_err(), true);
}

on_nodes!(guard_that_is_released_during_the_wait_is_not_blamed: plain);
fn guard_that_is_released_during_the_wait_is_not_blamed(nodes: &Nodes) {
    let other = connect(nodes.builder());
    let _theirs = request(&other, Kind::Shared).acquire().unwrap();
    let locker = connect(nodes.builder());
    let ours = request(&locker, Kind::Shared).acquire().unwrap();
    let writer = locker.lock(RESOURCE).timeout(secs(1)).acquire_async();
    ours.release().unwrap();
    assert_names_locker(&block_on(writer).unwrap_err(), false);
}

on_nodes!(user_without_scripts_is_given_the_missing_rule: plain, sentinel, cluster);
fn user_without_scripts_is_given_the_missing_rule(nodes: &Nodes) {
    if lacks(&nodes.servers()[0], ACL) {
        return;
    }
    let holder = connect(nodes.builder());
    let _guard = holder.lock(RESOURCE).acquire().unwrap();
    let reader = "-@all +@read +@connection +info +cluster|slots";
    for rules in ["+@all -@scripting", reader] {
        let user = format!("ACL SETUSER viewer reset on >secret ~* {rules}");
        on_all(nodes.servers(), &user.split(' ').collect::<Vec<_>>());
        let urls = nodes.urls.iter().map(|url| url.replace("//", "//viewer:secret@"));
        let builder = unhurried().nodes(urls).key_prefix(PREFIX).connect_timeout(LIMIT);
        let text = builder.clone().connect().map(drop).unwrap_err().to_string();
        assert!(text.contains("the user lacks") && text.contains("+eval"), "{text}");
        assert!(!text.contains("proxy"), "{text}");
        eventually("the user can read the holder", || {
            let status = builder.clone().status(RESOURCE).unwrap();
            status.iter().all(|node| node.state().holders().len() == 1)
        });
    }
}
