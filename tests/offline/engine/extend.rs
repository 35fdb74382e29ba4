//! Extensions: which replies count, and which deadline applies during and after one.

use std::time::Duration;

use quorlock::ExtendError;
use test_support::world::{NODE_TIMEOUT, NUDGE_REPLY, TTL, World, ms};

#[test]
fn an_extension_by_a_quorum_moves_the_deadline() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.pass(Duration::from_secs(3));
    world.extended_by_all(grant.lease).unwrap();
    let until = world.engine.valid_until(grant.lease);
    assert_eq!(until.since(world.now), TTL - ms(102));
}

#[test]
fn a_failed_extension_leaves_the_old_deadline_and_releases_nothing() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.pass(Duration::from_secs(3));
    let Err(ExtendError::NoQuorum { attempt, validity }) = world.extended_by(grant.lease, &[0])
    else {
        panic!()
    };
    assert_eq!(attempt.granted(), 1);
    assert_eq!(validity, TTL - ms(102) - Duration::from_secs(3) - NODE_TIMEOUT);
    assert_eq!(world.engine.valid_until(grant.lease), grant.valid_until);
    world.settle();
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
}

#[test]
fn a_shorter_extension_shortens_the_lock_before_it_is_sent() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.extend(grant.lease, Duration::from_secs(1)).unwrap();
    let until = world.engine.valid_until(grant.lease);
    assert_eq!(until.since(world.now), Duration::from_secs(1) - ms(12));
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.extended(), Err(ExtendError::NoQuorum { .. })));
    assert_eq!(world.engine.valid_until(grant.lease), until, "some nodes may have done it");
}

#[test]
fn an_extension_after_the_deadline_is_not_sent() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.pass(TTL - ms(102));
    world.take_logs();
    assert!(matches!(world.extend(grant.lease, TTL), Err(ExtendError::Expired)));
    world.settle();
    assert!(world.take_logs().iter().all(Vec::is_empty));
}

#[test]
fn extension_confirmed_after_the_deadline_fails_as_expired() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.pass(TTL - ms(102) - ms(10));
    world.extend(grant.lease, TTL).unwrap();
    world.pass(ms(10));
    assert!(matches!(world.extended(), Err(ExtendError::Expired)));
    world.settle();
    assert!(world.events.is_empty());
    assert!(world.engine.valid_until(grant.lease) <= world.now);
}

#[test]
fn reply_to_an_earlier_extension_does_not_count_for_a_later_one() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    assert!(matches!(world.extended_by(grant.lease, &[]), Err(ExtendError::NoQuorum { .. })));
    world.extend(grant.lease, TTL).unwrap();
    for node in 0..3 {
        world.serve(node);
        let outbox = std::mem::take(&mut world.nodes[node].outbox);
        let nudges = NUDGE_REPLY.repeat(world.nodes[node].nudges);
        assert_eq!(outbox, [b":2\r\n", &nudges[..], b":2\r\n"].concat());
        world.feed(node, b":2\r\n");
        world.feed(node, &nudges);
    }
    assert!(world.events.is_empty(), "{:?}", world.events);
    assert_eq!(world.engine.counts().abandoned_replies, 3);
    world.feed(0, b":2\r\n");
    world.feed(1, b":2\r\n");
    world.extended().unwrap();
}

#[test]
fn a_node_that_once_denied_the_lock_never_counts_again() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    let key = world.nodes[0].keys.remove(b"lock:r".as_slice()).unwrap();
    world.extended_by_all(grant.lease).unwrap();
    // The key reappears, as it would after a delayed `SET`.
    world.nodes[0].keys.insert(b"lock:r".to_vec(), key);
    world.take_logs();
    world.extend(grant.lease, TTL).unwrap();
    world.answer(0);
    world.answer(1);
    assert!(world.nodes[0].take_log().is_empty(), "it is not even asked");
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.extended(), Err(ExtendError::NoQuorum { .. })));
}

#[test]
fn late_denial_excludes_the_node_from_the_current_extension() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    assert!(matches!(world.extended_by(grant.lease, &[]), Err(ExtendError::NoQuorum { .. })));
    world.extend(grant.lease, TTL).unwrap();
    world.feed(0, b":-2\r\n:2\r\n");
    world.answer(1);
    assert!(world.events.is_empty(), "{:?}", world.events);
    world.pass(NODE_TIMEOUT);
    assert!(matches!(world.extended(), Err(ExtendError::NoQuorum { .. })));
}

#[test]
fn a_lock_that_a_quorum_denies_is_lost_at_once() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.nodes[0].delete_locks();
    world.nodes[1].delete_locks();
    let Err(ExtendError::Lost(attempt)) = world.extended_by(grant.lease, &[0, 1]) else { panic!() };
    assert_eq!(attempt.refused(), 2);
    assert!(world.engine.valid_until(grant.lease) <= world.now);
    assert!(matches!(world.extend(grant.lease, TTL), Err(ExtendError::Expired)), "one way");
}

#[test]
fn denial_by_half_of_the_nodes_fails_the_extension_but_keeps_the_lock() {
    let mut world = World::new(4);
    let grant = world.acquired("r");
    world.nodes[0].delete_locks();
    world.nodes[1].delete_locks();
    assert!(matches!(world.extended_by_all(grant.lease), Err(ExtendError::NoQuorum { .. })));
    assert_eq!(world.engine.valid_until(grant.lease), grant.valid_until);
}

#[test]
fn an_extension_never_creates_the_key_again() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.nodes[0].delete_locks();
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(world.holders("r")[0], None);
}

#[test]
fn late_denials_from_a_quorum_end_the_lock() {
    let mut world = World::new(3);
    let grant = world.acquired("r");
    world.nodes.iter_mut().for_each(|node| node.delete_locks());
    assert!(matches!(world.extended_by(grant.lease, &[]), Err(ExtendError::NoQuorum { .. })));
    world.settle();
    assert!(world.engine.valid_until(grant.lease) <= world.now);
}

/// The first denial already rules out a quorum of grants, but only the second proves the loss.
#[test]
fn failed_extension_waits_for_a_reply_that_can_prove_the_loss() {
    for is_lost in [true, false] {
        let mut world = World::new(3);
        let grant = world.acquired("r");
        world.nodes[2].up = false;
        world.cut(2);
        world.nodes[..=usize::from(is_lost)].iter_mut().for_each(|node| node.delete_locks());
        world.extend(grant.lease, TTL).unwrap();
        world.pass(ms(1));
        [0, 1].into_iter().for_each(|node| world.answer(node));
        let error = world.extended().unwrap_err();
        assert_eq!(matches!(error, ExtendError::Lost(_)), is_lost, "{error}");
    }
}
