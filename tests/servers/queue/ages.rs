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
