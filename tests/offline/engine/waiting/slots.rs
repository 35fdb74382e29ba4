//! A waiter for a choice of slots keeps its place for each of them.

use std::time::Duration;

use quorlock::internal::{kind::LockKind, names, request::Spec};
use test_support::world::{World, ms, secs, watched};

use super::multi_resource::{free, take};

const SLOTS: [&str; 2] = ["r:0", "r:1"];

/// Returns a world in which a request for any slot has started, while all of them are taken.
fn waiting_for_a_slot(timeout: Duration, has_pubsub: bool) -> World {
    let (mut world, mut resource) = (World::new(3), Vec::new());
    world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = !has_pubsub);
    for slot in SLOTS {
        take(&mut world, slot);
        names::push(&mut resource, &[slot.as_bytes()]);
    }
    let deadline = Some(world.now.after(timeout));
    world.acquire(Spec { kind: LockKind::AnySlot, resource: &resource, deadline, ..watched("r") });
    world
}

/// Returns the length of the first node's queue for `slot`.
fn waiters_for(world: &World, slot: &str) -> usize {
    let queue = world.nodes[0].queues.get(format!("lock:{slot}:wait-queue").as_bytes());
    queue.map_or(0, |(queue, _)| queue.entries.len())
}

/// An extension looks like a release to the first waiter. If the waiter left the other slot's
/// queue to try that one, a release of the other slot would call a later waiter.
#[test]
fn extension_of_one_slot_keeps_the_waiter_queued_for_the_other() {
    // The waiter's entry is still relayed after the shorter time.
    for (waited, has_pubsub) in [(secs(1), true), (secs(1), false), (ms(20), true)] {
        let mut world = waiting_for_a_slot(secs(3600), has_pubsub);
        world.live(waited);

        world.nodes[0].log.clear();
        take(&mut world, SLOTS[1]);
        (0..3).for_each(|node| world.deliver(node));
        world.pass(ms(1));
        world.serve(0);
        assert!(!world.nodes[0].log.is_empty(), "the waiter has not reacted");
        assert_eq!(waiters_for(&world, SLOTS[0]), 1, "{waited:?}, {has_pubsub}");
    }
}

/// No node has called the waiter for the attempts just before its deadline.
#[test]
fn last_attempts_keep_the_waiter_queued_for_every_slot() {
    // The waiter's entry is still relayed at the end of the shorter timeout.
    for (timeout, has_pubsub) in [(secs(1), true), (secs(1), false), (ms(100), true)] {
        let mut world = waiting_for_a_slot(timeout, has_pubsub);
        let end = world.now.after(timeout - ms(20));
        world.live(ms(10));
        let attempts = world.engine.counts().attempts;
        while world.now < end {
            world.pass(ms(1));
            (0..3).for_each(|node| world.answer(node));
            let waiters = SLOTS.map(|slot| waiters_for(&world, slot));
            assert_eq!(waiters, [1, 1], "{timeout:?}, {has_pubsub}");
        }
        assert_eq!(world.engine.counts().attempts, attempts + 2);
        world.live(ms(30));
        assert_eq!(SLOTS.map(|slot| waiters_for(&world, slot)), [0, 0]);
    }
}

/// Each new holder causes a failed attempt. Counting those as lost races would cause a backoff.
#[test]
fn changing_holders_do_not_delay_the_claim_of_a_released_slot() {
    let mut world = waiting_for_a_slot(secs(3600), true);
    world.live(secs(1));
    let attempts = world.engine.counts().attempts;
    for holder in 0..10 {
        take(&mut world, SLOTS[1]);
        for node in &mut world.nodes {
            node.keys.get_mut(&b"lock:r:1"[..]).unwrap().0 = vec![b'a' + holder];
        }
        world.live(ms(200));
    }
    assert_eq!(world.engine.counts().attempts, attempts + 10);
    // A notification of the deletion would cause an attempt before the call arrives.
    world.nodes.iter_mut().for_each(|node| node.watched.clear());
    free(&mut world, SLOTS[1]);
    world.live(Duration::from_micros(1));
    world.granted();
}

#[test]
fn only_the_first_two_extensions_of_a_slot_cause_an_attempt() {
    let mut world = waiting_for_a_slot(secs(3600), true);
    world.live(secs(1));
    let attempts = world.engine.counts().attempts;
    for _ in 0..10 {
        take(&mut world, SLOTS[1]);
        world.live(ms(200));
    }
    assert_eq!(world.engine.counts().attempts, attempts + 2);
}

/// The nodes drop a paused waiter before it reads its call. An entry from its late claim would keep
/// the slot reserved after the release.
#[test]
fn claim_of_a_dropped_waiter_leaves_no_entry() {
    let mut world = waiting_for_a_slot(secs(3600), true);
    world.live(ms(20));
    free(&mut world, SLOTS[0]);
    assert_eq!(waiters_for(&world, SLOTS[0]), 1);
    for node in 0..3 {
        world.nodes[node].queues.clear();
        world.delete(node, SLOTS[0]);
    }
    world.live(ms(1));
    let lease = world.granted().lease;
    world.release(lease);
    world.settle();
    assert_eq!(waiters_for(&world, SLOTS[0]), 0);
    assert_eq!(world.holders(SLOTS[0]), [None, None, None]);
}
