//! A request for several resources reserves the free ones only after it has missed a turn.

use std::time::Duration;

use quorlock::internal::{
    engine::Reporting,
    kind::{LockKind, Sharing},
    names,
    queue::{Call, Entry, Operation, Ticket},
    request::Spec,
};
use test_support::world::{World, is_join, ms, secs, watched};

use super::patient;

/// Gives `resource` to another client for ten minutes.
pub(super) fn take(world: &mut World, resource: &str) {
    let (key, until) = (format!("lock:{resource}").into_bytes(), world.now.after(secs(600)));
    for node in 0..world.nodes.len() {
        world.nodes[node].keys.insert(key.clone(), (b"theirs".into(), until));
        world.tell(node, resource);
    }
}

/// Releases the other client's lock on `resource`, and serves its queue.
pub(super) fn free(world: &mut World, resource: &str) {
    let key = format!("lock:{resource}").into_bytes();
    for node in 0..3 {
        world.delete(node, resource);
        let call = Call { key: &key, ticket: Ticket::NONE, operation: Operation::Leave };
        world.nodes[node].call_as_other(world.now, call);
    }
}

/// Returns a world in which a request for "r" and "s" waits, because `taken` is held.
fn waiting_for(taken: &str) -> World {
    let mut world = World::new(3);
    take(&mut world, taken);
    request_both(&mut world, secs(3600));
    world
}

fn request_both(world: &mut World, timeout: Duration) {
    let (mut resource, deadline) = (Vec::new(), Some(world.now.after(timeout)));
    [b"r", b"s"].iter().for_each(|name| names::push(&mut resource, &[*name]));
    let kind = LockKind::MultiResource;
    world.acquire(Spec { kind, resource: &resource, deadline, ..patient(world) });
    world.live(ms(1));
}

/// Returns for how many tenths of a second `resource` is reserved during the next ten seconds.
fn tenths_reserved(world: &mut World, resource: &str) -> usize {
    let is_reserved = |_: &u32| {
        world.live(ms(100));
        world.holders(resource)[0].is_some()
    };
    (0..100).filter(is_reserved).count()
}

#[test]
fn free_resource_is_left_alone_during_a_long_hold_of_another() {
    for (taken, other) in [("r", "s"), ("s", "r")] {
        let mut world = waiting_for(taken);
        for _ in 0..3 {
            assert_eq!(tenths_reserved(&mut world, other), 0);
            take(&mut world, taken);
        }
        free(&mut world, taken);
        world.live(ms(1));
        world.granted();
    }
}

#[test]
fn missed_turn_reserves_the_free_resource_until_the_other_is_released() {
    let mut world = waiting_for("r");
    take(&mut world, "s");
    free(&mut world, "r");
    world.live(ms(900));
    assert!(world.holders("r")[0].as_ref().is_some_and(|value| value.contains("\nw ")));
    free(&mut world, "s");
    world.live(ms(1));
    world.granted();
}

/// The holder of one resource may be waiting for the other.
#[test]
fn reservation_ends_after_a_period_that_doubles_with_each_miss() {
    let mut world = waiting_for("r");
    let periods = [("r", "s"), ("s", "r"), ("r", "s")].map(|(freed, taken)| {
        take(&mut world, taken);
        free(&mut world, freed);
        tenths_reserved(&mut world, freed) + 1
    });
    assert_eq!(periods, [10, 20, 40]);
}

/// A loop of short timeouts would otherwise forget each missed turn before it could use the next.
#[test]
fn request_that_follows_a_timeout_continues_the_reservation() {
    let mut world = World::new(3);
    take(&mut world, "r");
    request_both(&mut world, ms(400));
    let periods = [("r", "s"), ("s", "r"), ("r", "s")].map(|(freed, taken)| {
        take(&mut world, taken);
        free(&mut world, freed);
        let is_reserved = |_: &u32| {
            world.live(ms(100));
            if !std::mem::take(&mut world.events).is_empty() {
                request_both(&mut world, ms(400));
            }
            world.holders(freed)[0].is_some()
        };
        (0..100).filter(is_reserved).count() + 1
    });
    assert_eq!(periods, [10, 20, 40]);
}

/// The resource to wait for next must not be chosen from a check that has no replies yet.
#[test]
fn reservation_that_ends_during_a_check_is_not_repeated() {
    let mut world = waiting_for("s");
    take(&mut world, "r");
    free(&mut world, "s");
    world.live(ms(890));
    world.pass(ms(120));
    assert_eq!(tenths_reserved(&mut world, "s"), 0);
}

/// Without pub/sub, the locker itself wakes the request when it releases the awaited resource.
#[test]
fn turn_that_follows_a_local_release_counts_as_missed() {
    for (own, other) in [("r", "s"), ("s", "r")] {
        let mut world = World::new(3);
        world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = true);
        let grant = world.acquired_by(watched(own));
        request_both(&mut world, secs(3600));
        take(&mut world, other);
        world.engine.release(world.now, grant.lease, Reporting::Unawaited);
        world.pass(Duration::ZERO);
        world.live(ms(1));
        assert_eq!(tenths_reserved(&mut world, own) + 1, 10, "{own}");
    }
}

/// Returns a world in which a request for the resources "100" to "139" waits for the first.
fn large_request() -> World {
    let (mut world, mut resource) = (World::new(3), Vec::new());
    take(&mut world, "100");
    (100..140).for_each(|name| names::push(&mut resource, &[name.to_string().as_bytes()]));
    world.acquire(Spec { kind: LockKind::MultiResource, resource: &resource, ..patient(&world) });
    world.live(ms(1));
    world
}

/// Moves the other client's lock on to the resource `next`. Returns the number of resources that
/// are held or reserved afterwards.
fn miss_turn(world: &mut World, next: u32) -> usize {
    take(world, &next.to_string());
    free(world, &(next - 1).to_string());
    world.live(ms(50));
    (100..140).filter(|name| world.holders(&name.to_string())[0].is_some()).count()
}

#[test]
fn large_request_reserves_all_resources_when_a_holder_makes_it_miss_its_turn() {
    let mut world = large_request();
    assert_eq!(miss_turn(&mut world, 101), 40);
    free(&mut world, "101");
    world.live(ms(50));
    world.granted();
}

#[test]
fn large_request_reserves_nothing_behind_an_earlier_waiter() {
    let mut world = large_request();
    take(&mut world, "101");
    let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: secs(60), label: "" };
    let (ticket, operation) = (Ticket::new(1, 1, 1), Operation::Join(entry, None));
    for node in &mut world.nodes {
        node.call_as_other(world.now, Call { key: b"lock:101", ticket, operation });
    }
    assert_eq!(miss_turn(&mut world, 101), 1);
}

#[test]
fn reservation_of_a_large_request_ends_and_is_renewed() {
    let mut world = large_request();
    assert_eq!(miss_turn(&mut world, 101), 40);
    world.live(secs(1));
    assert_eq!(world.holders("100")[0], None);
    assert_eq!(miss_turn(&mut world, 102), 40);
}

#[test]
fn only_the_node_that_lacked_the_script_is_asked_again() {
    let mut world = waiting_for("r");
    world.nodes[0].scripts.clear();
    world.take_logs();
    world.live(secs(6));
    let logs = world.take_logs();
    let joins: Vec<_> =
        logs.into_iter().map(|log| log.into_iter().filter(is_join).count()).collect();
    assert_eq!(joins, [2, 1, 1]);
}

/// A node names only the first resource that is taken. If the request waited for that one instead,
/// it would miss its turn and reserve it.
#[test]
fn refusal_by_an_earlier_resource_does_not_change_the_awaited_one() {
    let mut world = World::new(3);
    take(&mut world, "s");
    request_both(&mut world, secs(1));
    take(&mut world, "r");
    world.live(ms(970));
    assert_eq!(world.engine.counts().attempts, 2, "the last attempt should have failed");
    free(&mut world, "r");
    world.live(ms(1));
    assert!(world.events.is_empty());
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn request_waits_for_the_same_resource_until_it_is_free() {
    let mut world = waiting_for("r");
    take(&mut world, "s");
    free(&mut world, "r");
    world.live(ms(500));
    assert!(world.holders("r")[0].is_some(), "the missed turn should cause a reservation");
    take(&mut world, "r");
    world.live(secs(1));
    free(&mut world, "r");
    assert_eq!(tenths_reserved(&mut world, "r"), 0);
}
