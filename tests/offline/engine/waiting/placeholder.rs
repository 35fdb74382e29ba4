//! After a local handoff of a permit or slot, the next request keeps the locker's entries.

use quorlock::internal::{
    engine::{Grant, Reporting},
    ids::RequestId,
    kind::{LockKind, Sharing},
    names,
    queue::{Call, Entry, Operation, Ticket},
    request::Spec,
};
use test_support::world::{Rival, World, ms, secs};

use super::{patient, take_joins};

fn permit(world: &World) -> Spec<'static> {
    Spec { kind: LockKind::Permit, max_holders: 1, ..patient(world) }
}

fn join(world: &mut World, rival: Rival) {
    (0..3).for_each(|node| world.join_for(rival, node, (Sharing::Permits, 1)));
}

/// Releases `grant`, and asserts that the next local request gets the lock without a command.
#[track_caller]
fn hand_off(world: &mut World, grant: &Grant) -> Grant {
    let before = world.nodes[0].commands;
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    world.live(ms(1));
    assert_eq!(world.nodes[0].commands, before);
    world.granted()
}

/// The only permit has been handed off twice. The locker's entry is second in the queues, and
/// `rival` is third. The `last` local request arrived after that rival.
struct Scene {
    world: World,
    grant: Grant,
    rival: Rival,
    last: RequestId,
}

impl Scene {
    fn new() -> Self {
        let world = World::with_settings(World::greetings(3), |it| it.max_handoffs = 2);
        let mut world = world.connected();
        let grant = world.acquired_by(permit(&world));
        join(&mut world, Rival::older());
        world.acquire(permit(&world));
        world.live(ms(10));
        let ticket = Ticket::new(world.now.as_nanos() / 1000, 2, 0);
        let rival = Rival { ticket, ..Rival::younger() };
        join(&mut world, rival);
        world.live(ms(10));
        world.acquire(permit(&world));
        let last = world.acquire(permit(&world));
        let grant = hand_off(&mut world, &grant);
        let grant = hand_off(&mut world, &grant);
        assert_eq!(world.entries(0)[2].0, rival.ticket);
        Self { world, grant, rival, last }
    }

    /// Releases the permit on the nodes, which grant it to the first rival. Their notices stay in
    /// the outboxes.
    fn release(&mut self) {
        self.world.engine.release(self.world.now, self.grant.lease, Reporting::Unawaited);
        self.world.carry();
        (0..3).for_each(|node| self.world.serve(node));
    }

    fn release_as_other(&mut self) {
        (0..3).for_each(|node| self.world.release_as_other(node));
    }

    /// Asserts that the second rival has the permit, and that the last request gets it next.
    #[track_caller]
    fn assert_rival_goes_first(&mut self) {
        self.world.live(ms(1));
        assert!(self.world.events.is_empty(), "{:?}", self.world.events);
        for value in self.world.holders("r") {
            assert!(value.unwrap().contains(self.rival.token.as_str()));
        }
        self.release_as_other();
        self.world.live(ms(1));
        self.world.granted();
    }
}

#[test]
fn placeholder_is_replaced_when_it_comes_first() {
    let mut scene = Scene::new();
    scene.release();
    scene.world.live(ms(1));
    assert_eq!(scene.world.entries(0).len(), 2);
    assert_eq!(scene.world.entries(0)[0].0, scene.rival.ticket);
    scene.release_as_other();
    scene.assert_rival_goes_first();
}

#[test]
fn grant_to_a_placeholder_is_passed_on() {
    let mut scene = Scene::new();
    scene.release();
    // The next turn comes before the locker has heard that it is first.
    scene.release_as_other();
    scene.assert_rival_goes_first();
}

#[test]
fn cancelled_request_removes_its_placeholder() {
    let Scene { mut world, rival, last, .. } = Scene::new();
    world.engine.cancel(world.now, last);
    world.carry();
    world.live(ms(1));
    for node in 0..3 {
        let tickets: Vec<_> = world.entries(node).into_iter().map(|entry| entry.0).collect();
        assert_eq!(tickets, [Rival::older().ticket, rival.ticket]);
    }
    assert_eq!(world.engine.leases().releasing(), 0);
}

#[test]
fn handoff_of_a_slot_sends_nothing() {
    let mut world = World::with_settings(World::greetings(3), |it| it.max_handoffs = 7).connected();
    let mut resource = Vec::new();
    [b"r:0", b"r:1"].iter().for_each(|name| names::push(&mut resource, &[*name]));
    let spec = Spec { kind: LockKind::AnySlot, resource: &resource, ..patient(&world) };
    let mut grant = world.acquired_by(spec);
    world.acquired_by(spec);
    let entry = Entry { sharing: Sharing::None, max_holders: 2, queue_ttl: secs(60), label: "" };
    let ticket = Rival::older().ticket;
    let operation = Operation::Join(entry, None);
    for node in &mut world.nodes {
        node.subscribe_other(ticket.locker);
        node.call_as_other(world.now, Call { key: b"lock:r:1", ticket, operation });
    }
    (0..4).for_each(|_| _ = world.acquire(spec));
    world.live(ms(1));
    for _ in 0..3 {
        grant = hand_off(&mut world, &grant);
    }
}

/// Returns the tickets in the first node's queue, and the number of joins that it has run.
fn tickets_and_joins(world: &mut World) -> (Vec<Ticket>, usize) {
    let joins = take_joins(world);
    (world.entries(0).into_iter().map(|entry| entry.0).collect(), joins)
}

/// The reply to one request's join never reaches the next.
#[test]
fn placeholder_with_an_unanswered_join_is_replaced_at_once() {
    let mut world = World::with_settings(World::greetings(3), |it| it.max_handoffs = 2).connected();
    let grant = world.acquired_by(permit(&world));
    join(&mut world, Rival::older());
    let [first, ..] = [(); 4].map(|()| world.acquire(permit(&world)));
    world.live(ms(10));
    world.engine.cancel(world.now, first);
    world.pass(ms(1));
    world.events.clear();
    (0..3).for_each(|node| world.serve(node));
    let (before, _) = tickets_and_joins(&mut world);
    world.engine.release(world.now, grant.lease, Reporting::Unawaited);
    world.carry();
    world.granted();
    world.live(ms(1));
    let (after, _) = tickets_and_joins(&mut world);
    assert_eq!((after.len(), after[0]), (2, Rival::older().ticket));
    assert!(after[1] > before[1], "{before:?} became {after:?}");
}

/// A second active request would join, be refused and leave again.
#[test]
fn turn_in_the_queue_starts_only_the_next_request() {
    let mut world = World::new(3);
    for number in 1..=3 {
        let token = number.to_string().repeat(40).parse().unwrap();
        let rival = Rival { ticket: Ticket::new(number, number, 0), token };
        (0..3).for_each(|node| world.join_for(rival, node, (Sharing::Permits, 2)));
    }
    (0..4).for_each(|_| _ = world.acquire(Spec { max_holders: 2, ..permit(&world) }));
    world.live(ms(10));
    world.take_logs();
    (0..3).for_each(|node| world.release_as_other(node));
    world.live(ms(10));
    world.granted();
    let (tickets, joins) = tickets_and_joins(&mut world);
    assert_eq!((tickets.len(), joins), (1, 1));
}
