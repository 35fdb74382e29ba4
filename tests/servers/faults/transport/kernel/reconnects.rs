//! Connection attempts whose packets are lost.

use std::{thread, time::Instant};

use test_support::{eventually, is_ready, secs};

use super::{
    firewall::{Fault, connects_started, with_firewall},
    in_parallel,
    node::{NODE_TYPES, Node, NodeType, RESOURCE, warmed_up},
};

/// Covers fault T2.
#[test]
#[ignore = "long: `make test-all`"]
fn long_lost_syn_fails_neither_a_locker_nor_a_check() {
    with_firewall(|firewall| {
        in_parallel(NODE_TYPES, |node_type| {
            let node = Node::start(node_type);
            let builder = node.builder().connect_timeout(secs(8));
            let loss = firewall.inject(Fault::LostSyn, &node.ports());
            builder.clone().connect().unwrap();
            loss.end();
            let loss = firewall.inject(Fault::LostSyn, &node.ports());
            let report = builder.inspect().unwrap();
            assert!(report.has_quorum(), "{report:?}");
            loss.end();
        });
    });
}

/// A busy machine can only lower these rates, so the test waits until it sees the higher one.
#[test]
#[ignore = "long: `make test-all`"]
fn long_only_a_holder_connects_more_often_in_an_outage() {
    with_firewall(|firewall| {
        let node = Node::start(NodeType::Plain);
        let locker = warmed_up(node.builder());
        let guard = locker.lock(RESOURCE).acquire().unwrap();
        let outage = firewall.inject(Fault::Blackhole, &node.ports());
        guard.extend(secs(600)).unwrap_err();
        eventually("the connection is closed", || !is_ready(&locker));
        eventually("the holder repeats its connects", || count_connects(4) >= 6);
        drop(guard);
        locker.flush(secs(1));
        count_connects(1);
        outage.end();
    });
}

/// Returns the number of connects in the next two seconds, and checks their rate per second.
fn count_connects(rate_max: u64) -> u64 {
    let (started, before) = (Instant::now(), connects_started());
    thread::sleep(secs(2));
    let count = connects_started() - before;
    assert!(count <= rate_max * (started.elapsed().as_secs() + 1), "{count}");
    count
}
