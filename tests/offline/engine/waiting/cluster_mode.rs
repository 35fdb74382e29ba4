//! In cluster mode, a waiter that gives up serves the queue only if it may have the lock.

use quorlock::internal::{
    handshake::NodeCapabilities,
    ids::RequestId,
    kind::Sharing,
    queue::{Call, Entry, Operation, Ticket},
    request::Spec,
};
use test_support::world::{Rival, TTL, World, ms};

use super::{multi_resource::take, patient, take_joins};

/// The hash tag gives the queue the same key in both modes. The model node has no shard channels,
/// so a waiter must join before it changes to cluster mode.
const RESOURCE: &str = "{r}";
const KEY: &[u8] = b"lock:{r}";

fn request(world: &mut World) -> RequestId {
    world.acquire(Spec { resource: RESOURCE.as_bytes(), ..patient(world) })
}

/// Returns a world in which a request has joined the queue with an offer.
fn waiting() -> (World, RequestId) {
    let mut world = World::new(1);
    take(&mut world, RESOURCE);
    let id = request(&mut world);
    world.live(ms(0));
    (world, id)
}

fn cancel(world: &mut World, id: RequestId) {
    world.engine.cancel(world.now, id);
    world.carry();
    world.settle();
}

fn call_as_other(world: &mut World, ticket: Ticket, operation: Operation<'_>) {
    world.nodes[0].call_as_other(world.now, Call { key: KEY, ticket, operation });
}

/// Cancels request `id` before it learns that the node has granted its offer, and asserts that the
/// node calls the next waiter.
#[track_caller]
fn assert_cancel_serves_queue(mut world: World, id: RequestId) {
    let ticket = Rival::younger().ticket;
    let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: TTL, label: "" };
    world.nodes[0].subscribe_other(ticket.locker);
    call_as_other(&mut world, ticket, Operation::Join(entry, None));
    assert_eq!(world.entries(0), [(ticket, None)]);

    let mut capabilities = NodeCapabilities::default();
    capabilities.identity.is_cluster_mode = true;
    let node = world.id(0);
    world.engine.sessions_mut()[node].cluster_connected(world.now, capabilities);
    world.set_clusters();
    cancel(&mut world, id);
    let (queue, _) = world.nodes[0].queues.values().next().unwrap();
    assert!(queue.entries[0].is_called);
}

#[test]
fn published_grant_that_crosses_a_cancel_goes_to_the_next_waiter() {
    let (mut world, id) = waiting();
    world.delete(0, RESOURCE);
    call_as_other(&mut world, Ticket::NONE, Operation::Leave);
    assert_cancel_serves_queue(world, id);
}

#[test]
fn replied_grant_that_crosses_a_cancel_goes_to_the_next_waiter() {
    // A request for a lock that was just busy starts with an offer.
    let (mut world, earlier) = waiting();
    cancel(&mut world, earlier);
    world.nodes[0].keys.clear();
    world.take_logs();
    let id = request(&mut world);
    world.serve(0);
    assert_eq!(take_joins(&mut world), 1);
    assert_cancel_serves_queue(world, id);
}
