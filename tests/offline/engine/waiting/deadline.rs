//! What a queued waiter does just before its deadline, and what its timeout then reports.

use std::time::Duration;

use quorlock::{
    AcquireError, Fencing,
    internal::{
        engine::Event,
        kind::{LockKind, Sharing},
        names,
        queue::Ticket,
        request::Spec,
    },
};
use test_support::world::{KEY, Rival, World, ms, secs, votes, watched};

use super::multi_resource::take;

const TIMEOUT: Duration = Duration::from_millis(200);

fn waiter(world: &World, timeout: Duration) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(timeout)), ..watched("r") }
}

/// Returns a rival that ranks behind [`Rival::older`], and before the engine's requests.
fn second() -> Rival {
    Rival { ticket: Ticket::new(2, 3, 0), token: "c".repeat(40).parse().unwrap() }
}

fn join(world: &mut World, rival: Rival) {
    (0..3).for_each(|node| world.join_as(rival, node));
}

/// Returns a world in which a rival has got "r" from the queues, so its release will serve them.
fn behind_a_queued_holder() -> World {
    let mut world = World::new(3);
    join(&mut world, Rival::older());
    join(&mut world, Rival::younger());
    world
}

/// Returns a world in which a rival waits for another library's holder of "r".
fn behind_a_waiter() -> World {
    let mut world = World::new(3);
    take(&mut world, "r");
    join(&mut world, second());
    world
}

fn behind_another_library() -> World {
    let mut world = World::new(3);
    take(&mut world, "r");
    world
}

fn without_pubsub() -> World {
    let mut world = World::new(3);
    world.nodes.iter_mut().for_each(|node| node.pubsub.is_denied = true);
    take(&mut world, "r");
    world
}

/// Lets one request time out, so that the next starts with a join. Returns the error of that one.
fn time_out_twice(world: &mut World, spec: Spec<'_>) -> AcquireError {
    let mut time_out = || {
        world.take_logs();
        world.acquire(Spec { deadline: Some(world.now.after(TIMEOUT)), ..spec });
        world.live(TIMEOUT);
        world.not_acquired()
    };
    time_out();
    time_out()
}

#[test]
fn timeout_costs_a_join_a_leave_and_a_release() {
    let plain = watched("r");
    let fenced = Spec { fencing: Fencing::Confirmed, ..plain };
    let reader = Spec { kind: LockKind::Shared, max_holders: 100, ..plain };
    let permit = Spec { kind: LockKind::Permit, max_holders: 2, ..plain };
    for spec in [plain, fenced, reader, permit] {
        for mut world in [behind_a_queued_holder(), behind_a_waiter()] {
            let entries = world.entries(0);
            time_out_twice(&mut world, spec);
            assert_eq!(world.nodes[0].take_log().len(), 3, "{spec:?}");
            assert_eq!((world.entries(0), world.engine.leases().releasing()), (entries, 0));
        }
    }
}

#[test]
fn waiter_that_must_claim_makes_one_last_attempt() {
    let mut resource = Vec::new();
    [b"r", b"s"].iter().for_each(|name| names::push(&mut resource, &[*name]));
    let mut world = behind_a_waiter();
    let kind = LockKind::MultiResource;
    world.acquire(Spec { kind, resource: &resource, ..waiter(&world, TIMEOUT) });
    world.live(TIMEOUT);
    let error = world.not_acquired();
    assert_eq!(error.attempt().unwrap().number(), 2, "the first attempt and the last");
    assert_eq!(error.attempt().unwrap().taken().next(), Some(("node-0", &b"r"[..])));
}

/// Until the request ends, its locker is not in the queues. A loop of short timeouts would miss most
/// of its turns.
#[test]
fn request_ends_when_a_quorum_has_answered_its_leave() {
    let mut world = behind_a_queued_holder();
    world.acquire(waiter(&world, TIMEOUT));
    world.live(TIMEOUT - ms(11));
    world.pass(ms(3));
    for node in [0, 1] {
        assert!(world.events.is_empty());
        world.answer(node);
        world.pass(Duration::ZERO);
    }
    assert!(world.not_acquired().is_contended());
}

#[test]
fn request_awaits_a_slow_node_that_could_complete_its_grant() {
    let mut world = behind_a_queued_holder();
    world.acquire(waiter(&world, TIMEOUT));
    world.live(TIMEOUT - ms(11));
    [0, 2].into_iter().for_each(|node| world.release_as_other(node));
    world.pass(ms(3));
    [0, 1].into_iter().for_each(|node| world.answer(node));
    world.pass(ms(7));
    assert!(world.events.is_empty());
    world.answer(2);
    world.granted();
}

/// The `leave` for such a node is sent after its handshake, and no request gets the reply.
#[test]
fn request_does_not_await_a_node_that_was_reconnecting_when_it_left() {
    let mut world = behind_a_queued_holder();
    world.acquire(waiter(&world, TIMEOUT));
    world.live(TIMEOUT - ms(11));
    world.cut(1);
    world.live_on(&[0, 2], Duration::ZERO);
    world.release_as_other(0);
    world.pass(ms(3));
    [1, 0, 2, 1].into_iter().for_each(|node| world.answer(node));
    world.pass(ms(1));
    assert!(world.not_acquired().is_contended());
}

#[test]
fn waiter_that_was_paused_beyond_its_deadline_times_out_at_once() {
    let mut world = behind_a_queued_holder();
    world.acquire(waiter(&world, TIMEOUT));
    world.live(ms(1));
    world.now = world.now.after(TIMEOUT);
    world.engine.handle_timeout(world.now);
    world.carry();
    assert!(world.not_acquired().is_contended());
}

#[test]
fn grant_that_crosses_the_leave_is_used() {
    let mut world = behind_a_queued_holder();
    world.acquire(waiter(&world, TIMEOUT));
    world.live(TIMEOUT - ms(11));
    (0..3).for_each(|node| world.release_as_other(node));
    world.pass(ms(10));
    world.settle();
    let grant = world.granted();
    assert_eq!(world.held_by(grant.token), [0, 1, 2]);
}

/// A later grant would reach the waiter after its deadline, and the next waiter would lose a round
/// trip.
#[test]
fn distant_waiter_leaves_two_round_trips_before_its_deadline() {
    let mut world = behind_a_queued_holder();
    time_out_twice(&mut world, watched("r"));
    world.acquire(waiter(&world, TIMEOUT));
    let deadline = world.now.after(TIMEOUT);
    while world.nodes[0].inbox.windows(5).all(|bytes| bytes != b"leave") {
        let has_commands = !world.nodes[0].inbox.is_empty();
        world.pass(ms(if has_commands { 12 } else { 1 }));
        if has_commands {
            (0..3).for_each(|node| world.answer(node));
        }
        assert!(world.now < deadline, "the waiter has not left");
    }
    assert_eq!(deadline.since(world.now), ms(24));
}

/// Asserts that a waiter gets the lock, whenever `free` ends it at least 11 ms before the deadline.
#[track_caller]
fn assert_acquires_late(start: fn() -> World, timeout: Duration, free: impl Fn(&mut World)) {
    for left in [11, 20, 45, 55, 90].map(ms) {
        let mut world = start();
        world.acquire(waiter(&world, timeout));
        world.live(timeout - left);
        free(&mut world);
        world.live(left);
        assert!(matches!(world.events[..], [Event::Acquired { .. }]), "{left:?} before the end");
    }
}

fn delete(world: &mut World) {
    (0..3).for_each(|node| world.delete(node, "r"));
}

#[test]
fn lock_that_is_released_just_before_the_deadline_is_acquired() {
    // The offer is too old for a grant at the end of the longer timeout.
    for timeout in [ms(100), secs(2)] {
        for start in [behind_a_queued_holder, behind_another_library, without_pubsub] {
            let release = |world: &mut World| (0..3).for_each(|it| world.release_as_other(it));
            assert_acquires_late(start, timeout, release);
        }
    }
}

#[test]
fn lock_that_is_deleted_just_before_the_deadline_is_acquired() {
    for start in [behind_a_queued_holder, behind_another_library, without_pubsub] {
        assert_acquires_late(start, ms(100), delete);
    }
}

#[test]
fn lock_that_is_deleted_after_the_earlier_waiter_has_died_is_acquired() {
    assert_acquires_late(behind_a_waiter, ms(100), |world| {
        world.nodes.iter_mut().for_each(|node| node.pubsub.disconnect(1));
        delete(world);
    });
}

#[test]
fn lock_that_expires_after_the_earlier_waiter_has_died_is_acquired() {
    let mut world = behind_a_queued_holder();
    join(&mut world, second());
    let expiry = world.now.after(ms(80));
    world.nodes.iter_mut().for_each(|node| node.keys.get_mut(KEY).unwrap().1 = expiry);
    world.acquire(waiter(&world, ms(100)));
    world.live(ms(10));
    world.nodes.iter_mut().for_each(|node| node.pubsub.disconnect(1));
    world.live(ms(90));
    world.granted();
}

#[test]
fn timeout_without_an_attempt_is_contended_although_a_node_is_down() {
    let mut world = behind_a_queued_holder();
    world.nodes[1].up = false;
    world.cut(1);
    let error = time_out_twice(&mut world, watched("r"));
    assert!(matches!(error, AcquireError::DeadlineExceeded(_)) && error.is_contended());
    assert!(error.attempt().is_none(), "{error:?}");
}

#[test]
fn timeout_without_an_attempt_names_the_limit_also_for_the_next_request() {
    let mut world = World::new(3);
    for rival in [Rival::older(), second()] {
        (0..3).for_each(|node| world.join_for(rival, node, (Sharing::Permits, 1)));
    }
    let permit = Spec { kind: LockKind::Permit, max_holders: 1, ..watched("r") };
    let mut errors = vec![time_out_twice(&mut world, permit)];
    let deadline = Some(world.now.after(TIMEOUT));
    (0..2).for_each(|_| _ = world.acquire(Spec { deadline, ..permit }));
    world.live(TIMEOUT);
    for event in world.events.drain(..) {
        let Event::NotAcquired { error, .. } = event else { panic!("{event:?}") };
        errors.push(error);
    }
    assert_eq!(errors.len(), 3);
    for error in errors {
        assert!(error.to_string().contains("(the limit is 1)"), "{error}");
    }
}

/// The waiter has no reason to write to the nodes, so it would not notice their silence.
#[test]
fn nodes_that_hang_while_a_waiter_relies_on_them_are_unavailable() {
    for mut world in [behind_a_queued_holder(), behind_a_waiter()] {
        world.acquire(waiter(&world, ms(100)));
        world.live(ms(20));
        world.pass(ms(80));
        let error = world.not_acquired();
        assert!(error.is_unavailable(), "{error}");
        assert_eq!(votes(error.attempt().unwrap()), ["timed out after sending"; 3]);
    }
}
