//! A slow node gets less work instead of more.

use std::time::Duration;

use quorlock::internal::request::Spec;
use test_support::world::{CONNECT_TIMEOUT, World, ms, secs, spec};

/// Lets `time` pass without replies, and returns the number of handshakes that node 0 was sent.
fn handshakes_during(world: &mut World, time: Duration) -> usize {
    world.pass(time);
    world.nodes[0].inbox.windows(7).filter(|bytes| bytes == b"\nHELLO\r").count()
}

fn start_waiter(world: &mut World) {
    world.taken_until(world.now.after(secs(600)));
    world.acquire(Spec { deadline: Some(world.now.after(secs(300))), ..spec("r") });
}

#[test]
fn node_that_accepts_connections_gets_twice_the_time_after_each_timeout() {
    let mut world = World::new(1);
    world.acquire(spec("r"));
    // The timeouts take 1 s, and then about 2, 4, 8 and 8 s.
    assert_eq!(handshakes_during(&mut world, secs(24)), 5);
}

#[test]
fn late_reply_keeps_a_connection_open_and_is_forgotten() {
    let mut world = World::new(1);
    start_waiter(&mut world);
    world.answer(0);
    world.pass(ms(200));
    (0..2).for_each(|_| world.answer(0));
    assert_eq!(handshakes_during(&mut world, secs(5)), 0);
    assert!(world.engine.is_awaiting());
    world.live(secs(40));
    world.acquire(spec("other"));
    assert_eq!(handshakes_during(&mut world, CONNECT_TIMEOUT), 1);
}

#[test]
fn waiter_has_one_check_in_flight_while_nodes_reconnect() {
    let mut world = World::new(5);
    start_waiter(&mut world);
    world.live(ms(10));
    (0..5).for_each(|node| world.cut(node));
    world.nodes.iter_mut().for_each(|node| node.inbox.clear());
    world.pass(ms(1));
    for node in 0..5 {
        world.answer(node);
        world.pass(ms(1));
    }
    let joins = world.nodes[0].inbox.windows(6).filter(|bytes| bytes == b"\njoin\r").count();
    assert_eq!(joins, 1);
    world.live(ms(1));
    assert_eq!([0, 4].map(|node| world.entries(node).len()), [1, 1]);
}
