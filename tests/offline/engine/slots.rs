//! The order in which a request tries its slots.

use std::collections::BTreeSet;

use quorlock::internal::{engine::Settings, kind::LockKind, names, request::Spec};
use test_support::world::{TTL, World, ms, secs, watched};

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
