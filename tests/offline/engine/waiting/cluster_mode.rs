//! How a waiter that gives up leaves the queue of a cluster.

use quorlock::internal::{
    handshake::NodeCapabilities,
    ids::RequestId,
    kind::Sharing,
    queue::{Call, Entry, Operation, Ticket},
    request::Spec,
    session::Caller,
};
use test_support::world::{Rival, TTL, World, ms, queue_call, secs};

use super::{multi_resource::take, patient, take_joins};

/// The hash tag gives the queue the same key in both modes. The model node has no shard channels,
/// so a waiter must join before it changes to cluster mode.
const RESOURCE: &str = "{r}";
const KEY: &[u8] = b"lock:{r}";
const ENTRY: Entry<'_> =
    Entry { sharing: Sharing::None, max_holders: 1, queue_ttl: TTL, label: "" };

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
    world.nodes[0].subscribe_other(ticket.locker);
    call_as_other(&mut world, ticket, Operation::Join(ENTRY, None));
    assert_eq!(world.entries(0), [(ticket, None)]);

    let mut capabilities = NodeCapabilities::default();
    capabilities.identity.is_cluster_mode = true;
    let node = world.id(0);
    world.engine.nodes_mut()[node].cluster_connected(world.now, capabilities);
    world.set_clusters();
    cancel(&mut world, id);
    let (queue, _) = world.nodes[0].queues().into_values().next().unwrap();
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
    world.nodes[0].delete_locks();
    world.take_logs();
    let id = request(&mut world);
    world.serve(0);
    assert_eq!(take_joins(&mut world), 1);
    assert_cancel_serves_queue(world, id);
}

/// Answers the calls of the queue script as a router does while the slot migrates.
fn begin_migration(world: &mut World) {
    world.set_clusters();
    world.nodes[0].instead =
        Some(Box::new(|command| queue_call(command).map(|_| b"-UNSENT away moving\r\n".into())));
}

/// Returns the number of leaves that the node has received since its log was last taken.
fn take_leaves(world: &mut World) -> usize {
    let calls = world.nodes[0].take_log().into_iter().filter_map(|it| queue_call(&it));
    calls.filter(|call| call.waiter().is_none() && call.ticket != Ticket::NONE).count()
}

#[test]
fn failed_leaves_are_tested_singly_and_then_repeated_together() {
    let mut world = World::new(1);
    let ids = ["a", "b", "c"].map(|name| {
        take(&mut world, name);
        world.acquire(Spec { resource: name.as_bytes(), ..patient(&world) })
    });
    world.live(ms(0));
    begin_migration(&mut world);
    ids.into_iter().for_each(|id| cancel(&mut world, id));
    world.take_logs();
    world.live(secs(1));
    assert_eq!(take_leaves(&mut world), 4);
    assert_eq!(world.nodes[0].queues().len(), 3);

    world.nodes[0].instead = None;
    world.live(ms(250));
    assert_eq!(take_leaves(&mut world), 3);
    assert!(world.nodes[0].queues().is_empty());
    world.live(secs(60));
    assert_eq!(take_leaves(&mut world), 0);
}

/// A waiter whose join fails leaves the queue, and joins with the same ticket a second later.
#[test]
fn failed_leave_does_not_remove_a_waiter_that_has_joined_again() {
    let (mut world, id) = waiting();
    let ticket = world.engine.ticket_of(id).unwrap();
    begin_migration(&mut world);
    world.take_logs();
    while take_joins(&mut world) == 0 {
        world.live(ms(1));
    }
    // A second entry makes the repetitions take turns.
    world.nodes[0].instead = None;
    take(&mut world, "other");
    let other = world.acquire(Spec { resource: b"other", ..patient(&world) });
    world.live(ms(0));
    begin_migration(&mut world);
    cancel(&mut world, other);
    world.live(ms(900));

    world.nodes[0].instead = None;
    world.live(secs(1));
    assert_eq!(world.nodes[0].queues().len(), 1);
    let (queue, _) = world.nodes[0].queues().into_values().next().unwrap();
    assert_eq!(queue.entries[0].ticket, ticket);
}

/// Returns the number of repetitions of a failed leave whose ticket was joining the queue of `key`.
fn repetitions_beside_join(key: &[u8]) -> usize {
    let (mut world, id) = waiting();
    let ticket = world.engine.ticket_of(id).unwrap();
    begin_migration(&mut world);
    let deadline = world.now.after(secs(1));
    let join = Call { key, ticket, operation: Operation::Join(ENTRY, None) };
    let node = world.id(0);
    let session = &mut world.engine.nodes_mut()[node];
    session.leave_queues(world.now, [KEY], ticket, Caller::None, deadline);
    assert!(session.call_queue(world.now, join, Caller::None, deadline));
    world.carry();
    world.settle();
    world.take_logs();

    world.nodes[0].instead = None;
    world.live(ms(250));
    take_leaves(&mut world)
}

/// A request for several keys has one ticket for all of their queues.
#[test]
fn failed_leave_is_repeated_unless_its_ticket_joins_the_same_queue() {
    assert_eq!(repetitions_beside_join(b"lock:{r}2"), 1);
    assert_eq!(repetitions_beside_join(KEY), 0);
}

#[test]
fn leave_that_the_server_rejects_is_not_repeated() {
    let (mut world, id) = waiting();
    world.set_clusters();
    world.nodes[0].instead =
        Some(Box::new(|command| queue_call(command).map(|_| b"-ERR no\r\n".into())));
    cancel(&mut world, id);
    world.take_logs();
    world.live(secs(10));
    assert_eq!(take_leaves(&mut world), 0);
}
