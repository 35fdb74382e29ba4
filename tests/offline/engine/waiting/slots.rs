//! A waiter for a choice of slots keeps its place for each of them.

use std::time::Duration;

use quorlock::internal::{
    kind::{LockKind, Sharing},
    names,
    queue::{Call, Entry, Operation, Ticket},
    request::Spec,
};
use test_support::world::{TTL, World, ms, secs, watched};

use super::{
    multi_resource::{free, take},
    take_joins,
};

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
    let queue = world.nodes[0].queue(format!("lock:{slot}:wait-queue").as_bytes());
    queue.map_or(0, |queue| queue.entries.len())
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

/// Each new holder causes a check. Counting those as lost races would cause a backoff.
#[test]
fn changing_holders_do_not_delay_the_claim_of_a_released_slot() {
    let mut world = waiting_for_a_slot(secs(3600), true);
    world.live(secs(1));
    let before = world.engine.counts().clone();
    for holder in 0..10 {
        take(&mut world, SLOTS[1]);
        for node in &mut world.nodes {
            node.keys.get_mut(&b"lock:r:1"[..]).unwrap().0 = vec![b'a' + holder];
        }
        world.live(ms(200));
    }
    let after = world.engine.counts();
    assert_eq!((after.attempts - before.attempts, after.looks - before.looks), (0, 10));
    // A notification of the deletion would cause a check before the call arrives.
    world.nodes.iter_mut().for_each(|node| node.watched.clear());
    free(&mut world, SLOTS[1]);
    world.live(Duration::from_micros(1));
    world.granted();
}

#[test]
fn only_the_first_two_extensions_of_a_slot_cause_a_join() {
    let mut world = waiting_for_a_slot(secs(3600), true);
    world.live(secs(1));
    world.take_logs();
    let attempts = world.engine.counts().attempts;
    for _ in 0..10 {
        take(&mut world, SLOTS[1]);
        world.live(ms(200));
    }
    assert_eq!(take_joins(&mut world), 2 * SLOTS.len());
    assert_eq!(world.engine.counts().attempts, attempts);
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
        world.nodes[node].delete_queues();
        world.delete(node, SLOTS[0]);
    }
    world.live(ms(1));
    let lease = world.granted().lease;
    world.release(lease);
    world.settle();
    assert_eq!(waiters_for(&world, SLOTS[0]), 0);
    assert_eq!(world.holders(SLOTS[0]), [None, None, None]);
}

const MANY: usize = 8;

fn slot(index: usize) -> String {
    format!("r:{index}")
}

/// Returns a world in which [`MANY`] slots are taken.
fn with_many_taken() -> World {
    let mut world = World::new(3);
    (0..MANY).for_each(|index| take(&mut world, &slot(index)));
    world
}

fn request_any(world: &mut World, timeout: Duration) {
    let mut resource = Vec::new();
    (0..MANY).for_each(|index| names::push(&mut resource, &[slot(index).as_bytes()]));
    let deadline = Some(world.now.after(timeout));
    world.acquire(Spec { kind: LockKind::AnySlot, resource: &resource, deadline, ..watched("r") });
}

/// Puts `count` waiters of another locker first in the line.
fn queue_older_waiters(world: &mut World, count: usize) {
    let max_holders = MANY.try_into().unwrap();
    let entry = Entry { sharing: Sharing::None, max_holders, queue_ttl: TTL, label: "" };
    world.nodes.iter_mut().for_each(|node| node.subscribe_other(1));
    (0..count).for_each(|rank| call_as_older_waiter(world, rank, Operation::Join(entry, None)));
}

fn call_as_older_waiter(world: &mut World, rank: usize, operation: Operation<'_>) {
    let ticket = Ticket::new(1, 1, rank as u64);
    let key = format!("lock:{}", slot(MANY - 1)).into_bytes();
    for node in &mut world.nodes {
        node.call_as_other(world.now, Call { key: &key, ticket, operation });
    }
}

/// Returns a world with a request that is second in the line, 90 ms before its deadline.
fn second_in_line() -> World {
    let mut world = with_many_taken();
    queue_older_waiters(&mut world, 1);
    request_any(&mut world, ms(100));
    world.live(ms(10));
    world
}

/// Serves the nodes until they have run the next attempt, whose replies are not delivered yet.
fn serve_next_attempt(world: &mut World) {
    let before = world.engine.counts().attempts;
    let end = world.now.after(secs(1));
    while world.engine.counts().attempts == before {
        assert!(world.now < end, "no attempt has started");
        world.pass(ms(1));
        for node in 0..3 {
            if world.engine.counts().attempts == before {
                world.answer(node);
            }
        }
    }
    (0..3).for_each(|node| world.serve(node));
}

/// Each claim adds an entry to one slot's queue, and each entry would be called for its own slot.
#[test]
fn next_local_request_skips_the_slots_reserved_for_an_earlier_waiter() {
    let mut world = with_many_taken();
    for _ in 0..2 {
        request_any(&mut world, secs(3600));
        world.live(ms(1));
    }
    free(&mut world, &slot(0));
    serve_next_attempt(&mut world);
    queue_older_waiters(&mut world, 1);
    (1..MANY).for_each(|index| free(&mut world, &slot(index)));
    let attempts = world.engine.counts().attempts;
    world.live(ms(1));
    world.granted();
    assert_eq!(world.engine.counts().attempts, attempts + 2, "one before and one with the reads");
}

#[test]
fn waiter_behind_another_runs_no_script_before_its_last_attempt() {
    let mut world = second_in_line();
    world.take_logs();
    world.live(ms(79));
    assert_eq!(world.nodes[0].take_log().len(), 0);
}

/// Its last attempt would come too late, because it leaves the line to the next waiter.
#[test]
fn first_waiter_takes_a_slot_that_expires_just_before_its_deadline() {
    let mut world = with_many_taken();
    let expiry = world.now.after(ms(70));
    for node in &mut world.nodes {
        node.keys.get_mut(&b"lock:r:3"[..]).unwrap().1 = expiry;
    }
    request_any(&mut world, ms(100));
    world.live(ms(75));
    world.granted();
}

#[test]
fn last_attempt_skips_the_slots_reserved_for_an_earlier_waiter() {
    let mut world = second_in_line();
    (0..MANY - 1).for_each(|index| free(&mut world, &slot(index)));
    let attempts = world.engine.counts().attempts;
    world.live(ms(90));
    assert_eq!(world.engine.counts().attempts, attempts + 2, "one before and one with the reads");
}

/// The first waiter behind other libraries' holders makes that attempt. The call may be for the
/// slot that it has just found taken.
#[test]
fn call_during_the_attempt_before_the_deadline_is_not_lost() {
    for index in 0..MANY {
        let mut world = with_many_taken();
        request_any(&mut world, ms(100));
        world.live(ms(10));
        let before = world.engine.counts().attempts;
        serve_next_attempt(&mut world);
        free(&mut world, &slot(index));
        world.live(ms(60));
        world.granted();
        let attempts = world.engine.counts().attempts - before;
        assert!(attempts <= 3, "slot {index}: {attempts} attempts");
    }
}

#[test]
fn request_with_time_for_only_two_round_trips_tries_a_slot_after_a_long_line() {
    let round_trip = |world: &mut World| {
        world.pass(ms(20));
        (0..3).for_each(|node| world.serve(node));
        (0..3).for_each(|node| world.deliver(node));
    };
    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    (0..3).for_each(|_| round_trip(&mut world));
    (0..MANY).for_each(|index| take(&mut world, &slot(index)));
    queue_older_waiters(&mut world, MANY);
    request_any(&mut world, ms(400));
    (0..25).for_each(|_| round_trip(&mut world));
    assert_eq!(std::mem::take(&mut world.events).len(), 1, "the request has timed out");

    (0..MANY).for_each(|rank| call_as_older_waiter(&mut world, rank, Operation::Leave));
    (0..MANY).for_each(|index| free(&mut world, &slot(index)));
    request_any(&mut world, ms(45));
    round_trip(&mut world);
    world.granted();
}
