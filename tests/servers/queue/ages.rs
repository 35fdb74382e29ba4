//! The age and the hold record of a lock with a label, on every type of node.

use std::time::Instant;

use quorlock::{Fencing, NodeStatus};
use test_support::{eventually, is_ready, secs};

use super::nodes::Nodes;

on_nodes!(every_kind_shows_its_age_and_minimum_hold: single, old_acl; long: sentinel, cluster);

fn every_kind_shows_its_age_and_minimum_hold(nodes: &Nodes) {
    let builder = nodes.builder().label("ann");
    let (locker, started) = (builder.clone().connect().unwrap(), Instant::now());
    eventually("all nodes are connected", || is_ready(&locker));
    for (resource, guard) in [
        ("plain", locker.lock("plain").acquire()),
        ("fenced", locker.lock("fenced").fencing(Fencing::OneRoundTrip).acquire()),
        ("read", locker.lock("read").shared().acquire()),
        ("permit", locker.semaphore("permit", 2).acquire()),
        ("{all}b", locker.lock_all(["{all}a", "{all}b"]).acquire()),
    ] {
        let mut guard = guard.unwrap();
        let is_minimum_hold = || {
            let status = builder.clone().status(resource).unwrap();
            let token = &NodeStatus::holders(&status)[0].token;
            let age = NodeStatus::holder_age(&status, token).expect(resource);
            assert!(age <= started.elapsed() + secs(2), "{resource}: {age:?}");
            assert!(!format!("{status:?}").contains(&**token));
            NodeStatus::is_minimum_hold(&status, token)
        };
        guard.at_least(secs(3600)).unwrap();
        assert!(!is_minimum_hold(), "{resource}");
        guard.release().unwrap();
        assert!(is_minimum_hold(), "{resource}");
    }
}

on_nodes!(old_reader_does_not_look_new_beside_later_ones: single);

fn old_reader_does_not_look_new_beside_later_ones(nodes: &Nodes) {
    let locker = nodes.builder().connect().unwrap();
    let read = || locker.lock("read").shared().acquire().unwrap();
    let assert_not_new = || {
        assert_eq!(locker.flush(secs(60)), 0);
        let status = nodes.builder().status("read").unwrap();
        let holders = NodeStatus::holders(&status);
        let mut ages = holders.iter().map(|it| NodeStatus::holder_age(&status, &it.token));
        assert!(ages.any(|age| age.is_none_or(|age| age >= secs(1))), "{status:?}");
    };
    let first = read();
    let stuck = read();
    drop(first);
    std::thread::sleep(secs(2));
    drop(read());
    assert_not_new();
    // The reader gets an entry of its own.
    stuck.into_token();
    assert_not_new();
}
