//! The order in which a request tries its slots.

use std::collections::BTreeSet;

use quorlock::internal::{engine::Settings, kind::LockKind, names, request::Spec};
use test_support::world::{TTL, World, ms, queue_call, secs, watched};

const SLOTS: usize = 16;

fn slot_names() -> Vec<u8> {
    let mut list = Vec::new();
    (0..SLOTS).for_each(|slot| names::push(&mut list, &[slot.to_string().as_bytes()]));
    list
}

fn any_of(names: &[u8]) -> Spec<'_> {
    Spec { kind: LockKind::AnySlot, resource: names, ..watched("") }
}

/// Has another client hold each of `slots`.
fn occupy(world: &mut World, slots: impl Iterator<Item = usize>) {
    let theirs = (b"theirs".to_vec(), world.now.after(100 * TTL));
    for key in slots.map(|slot| format!("lock:{slot}").into_bytes()) {
        world.nodes.iter_mut().for_each(|node| drop(node.keys.insert(key.clone(), theirs.clone())));
    }
}

/// In ascending order, requests that have collided once would go on colliding, and each that starts
/// among these taken slots would end at slot 8.
#[test]
fn requests_that_meet_taken_slots_spread_over_the_free_ones() {
    let (mut world, names) = (World::new(3), slot_names());
    occupy(&mut world, 0..8);
    let mut later_choices = BTreeSet::new();
    for _ in 0..200 {
        let grant = world.acquired_by(any_of(&names));
        later_choices.extend(grant.slot.filter(|_| grant.attempt.number() > 1));
        world.release(grant.lease);
        world.settle();
        world.events.clear();
    }
    assert_eq!(later_choices, (8..SLOTS).collect());
}

/// The waiter first joins only the last slot's queue, where nothing happens.
#[test]
fn relayed_waiter_gets_a_slot_that_expires() {
    let (mut world, names) = (World::new(3), slot_names());
    occupy(&mut world, 0..SLOTS);
    let expiring = (b"theirs".to_vec(), world.now.after(secs(1)));
    world
        .nodes
        .iter_mut()
        .for_each(|node| drop(node.keys.insert("lock:3".into(), expiring.clone())));
    world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..any_of(&names) });
    world.live(ms(100));
    let calls = world.take_logs().remove(0).iter().filter_map(queue_call).collect::<Vec<_>>();
    assert_eq!(calls.iter().filter(|call| call.waiter().is_some()).count(), 1, "{calls:?}");
    world.live(ms(910));
    assert_eq!(world.granted().slot, Some(3));
}

#[test]
fn new_waiter_does_not_try_the_slots_that_are_reserved_for_others() {
    let (mut world, names) = (World::new(3), slot_names());
    let until = world.now.after(ms(300));
    let reserved = format!("shared:1\nw {} 1 {:040}", until.as_nanos() / 1_000_000, 0).into_bytes();
    for key in (0..SLOTS).map(|slot| format!("lock:{slot}").into_bytes()) {
        let value = (reserved.clone(), until);
        world.nodes.iter_mut().for_each(|node| drop(node.keys.insert(key.clone(), value.clone())));
    }
    world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..any_of(&names) });
    world.live(ms(1));
    let tries = world.take_logs().remove(0).iter().filter(|it| it[0] == b"SET").count();
    assert!((2..=3).contains(&tries), "{tries}");
}

#[test]
fn waiter_that_a_local_release_wakes_tries_that_slot_first() {
    let change = |settings: &mut Settings| settings.wait_queue = false;
    let (mut world, names) =
        (World::with_settings(World::greetings(3), change).connected(), slot_names());
    occupy(&mut world, (0..SLOTS).filter(|slot| *slot != 5));
    let mut holder = world.acquired_by(any_of(&names));
    for _ in 0..10 {
        world.acquire(Spec { deadline: Some(world.now.after(secs(60))), ..any_of(&names) });
        world.live(ms(1));
        let attempts = world.engine.counts().attempts;
        world.release(holder.lease);
        world.live(ms(1));
        world.events.remove(0);
        holder = world.granted();
        assert_eq!((holder.slot, world.engine.counts().attempts - attempts), (Some(5), 1));
    }
}
