//! A waiter for a choice of slots keeps its place for each of them.

use quorlock::internal::{kind::LockKind, names, request::Spec};
use test_support::world::{World, ms, secs};

use super::{multi_resource::take, patient};

const SLOTS: [&str; 2] = ["r:0", "r:1"];

/// An extension looks like a release to the first waiter. If the waiter left the other slot's
/// queue to try that one, a release of the other slot would call a later waiter.
#[test]
fn extension_of_one_slot_keeps_the_waiter_queued_for_the_other() {
    // The waiter's entry is still relayed after the shorter time.
    for (waited, has_pubsub) in [(secs(1), true), (secs(1), false), (ms(20), true)] {
        let (mut world, mut resource) = (World::new(3), Vec::new());
        world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = !has_pubsub);
        for slot in SLOTS {
            take(&mut world, slot);
            names::push(&mut resource, &[slot.as_bytes()]);
        }
        world.acquire(Spec { kind: LockKind::AnySlot, resource: &resource, ..patient(&world) });
        world.live(waited);

        world.nodes[0].log.clear();
        take(&mut world, SLOTS[1]);
        (0..3).for_each(|node| world.deliver(node));
        world.pass(ms(1));
        world.serve(0);
        assert!(!world.nodes[0].log.is_empty(), "the waiter has not reacted");
        let queue = world.nodes[0].queues.get(b"lock:r:0:wait-queue".as_slice());
        assert_eq!(queue.map(|(it, _)| it.entries.len()), Some(1), "{waited:?}, {has_pubsub}");
    }
}
