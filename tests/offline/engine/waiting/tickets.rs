//! The clock readings from which a locker's first ticket is made.

use std::time::Duration;

use quorlock::internal::time::Time;
use test_support::world::{World, ms, queue_call, secs};

use super::patient;

fn micros(at: Time) -> u64 {
    at.as_nanos() / 1000
}

/// Returns a world whose handshakes, which include `TIME`, have been sent.
fn connecting() -> World {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|it| it.probe_key = Some(b"nobody".as_slice().into()));
    let mut world = World::with_greetings(greetings);
    world.pass(Duration::ZERO);
    world
}

/// Makes `node` run its handshake, with the clock that the queue script reads.
pub(super) fn serve_handshake(world: &mut World, node: usize) {
    let (seconds, rest) = (micros(world.now) / 1_000_000, micros(world.now) % 1_000_000);
    let reply = format!("*2\r\n$10\r\n{seconds}\r\n$6\r\n{rest:06}\r\n");
    world.nodes[node].instead =
        Some(Box::new(move |it| (it[0] == b"TIME").then(|| reply.clone().into())));
    world.serve(node);
}

/// Returns a world whose handshakes took `outward` to run, and then `back` to be read.
fn connected_after(outward: Duration, back: Duration) -> World {
    let mut world = connecting();
    world.pass(outward);
    (0..3).for_each(|node| serve_handshake(&mut world, node));
    world.pass(back);
    world.connected()
}

/// Queues a waiter on nodes that are `one_way` away. Returns the number of its calls of the queue
/// script on one node, and the time from its start to the time in its ticket.
fn first_wait(mut world: World, one_way: Duration) -> (usize, Duration) {
    let start = micros(world.now);
    world.taken_until(world.now.after(secs(600)));
    world.acquire(patient(&world));
    for _ in 0..3 {
        world.pass(one_way);
        (0..3).for_each(|node| world.serve(node));
        world.pass(one_way);
        (0..3).for_each(|node| world.deliver(node));
    }
    let calls = world.nodes[0].take_log().iter().filter_map(queue_call).count();
    (calls, Duration::from_micros(world.entries(0)[0].0.micros - start))
}

#[test]
fn first_wait_joins_with_the_clock_of_the_handshake() {
    for one_way in [ms(0), ms(1), ms(10)] {
        assert_eq!(first_wait(connected_after(one_way, one_way), one_way), (1, one_way));
    }
}

#[test]
fn delayed_handshake_does_not_shift_the_first_ticket() {
    for (outward, back) in [(ms(300), ms(0)), (ms(0), ms(300))] {
        assert_eq!(first_wait(connected_after(outward, back), ms(0)), (2, ms(0)));
    }
}

#[test]
fn delayed_handshake_of_a_minority_costs_no_call() {
    let mut world = connecting();
    for (node, delay) in [(0, ms(0)), (1, ms(0)), (2, ms(300))] {
        world.pass(delay);
        serve_handshake(&mut world, node);
        world.deliver(node);
    }
    assert_eq!(first_wait(world.connected(), ms(0)), (1, ms(0)));
}

/// On a busy machine, every reading of a locker's first wait can be late. The next request must not
/// rank behind one that arrives after it has joined.
#[test]
fn delayed_first_wait_does_not_shift_the_next_ticket() {
    for pause in [ms(100), secs(3)] {
        let mut world = connected_after(ms(20), ms(0));
        world.taken_until(world.now.after(secs(600)));
        let first = world.acquire(patient(&world));
        (0..3).for_each(|node| world.answer(node));
        while world.entries(0).is_empty() {
            world.pass(ms(20));
            (0..3).for_each(|node| world.serve(node));
            (0..3).for_each(|node| world.deliver(node));
        }
        world.engine.cancel(world.now, first);
        world.carry();
        world.pass(ms(20));
        world.settle();
        world.pass(pause);
        world.acquire(patient(&world));
        world.live(ms(1));
        let ticket = world.entries(0)[0].0;
        assert!(ticket.micros <= micros(world.now), "{ticket:?} at {:?}", world.now);
    }
}

/// The model rejects `TIME` outside a script, as some proxies do.
#[test]
fn queue_script_supplies_the_clock_if_the_handshake_does_not() {
    assert_eq!(first_wait(connecting().connected(), ms(0)), (2, ms(0)));
}
