//! A slow node gets less work instead of more.

use std::time::Duration;

use quorlock::internal::{
    kind::LockKind,
    queue::{CALL, Ticket},
    request::Spec,
};
use test_support::world::{CONNECT_TIMEOUT, Rival, World, ms, secs, spec};

/// A delay of replies at which attempts time out.
const OVERLOADED: Duration = Duration::from_millis(60);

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
    assert!(world.engine.nodes().is_awaiting());
    world.live(secs(40));
    world.acquire(spec("other"));
    assert_eq!(handshakes_during(&mut world, CONNECT_TIMEOUT), 1);
}

#[test]
fn slow_quorum_keeps_the_connection_to_an_even_slower_node_open() {
    let mut world = World::new(3);
    start_waiter(&mut world);
    (0..3).for_each(|node| world.answer(node));
    world.pass(ms(200));
    world.live_on(&[1, 2], ms(900));
    assert_eq!(handshakes_during(&mut world, secs(3)), 0);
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

/// Runs for `time` with replies that take `delay`, and returns the number of round trips.
fn round_trips_during(world: &mut World, time: Duration, delay: Duration) -> usize {
    let (end, mut count) = (world.now.after(time), 0);
    while world.now < end {
        if world.nodes[0].inbox.is_empty() {
            world.pass(ms(1));
        } else {
            world.serve(0);
            world.pass(delay);
            world.deliver(0);
            count += 1;
        }
    }
    count
}

/// Returns a world whose node sends no notifications, and whose distance is known.
fn polled(wait_queue: bool) -> World {
    let mut world =
        World::with_settings(World::greetings(1), |settings| settings.wait_queue = wait_queue)
            .connected();
    world.nodes[0].pubsub.is_denied = true;
    world.nodes[0].instead =
        Some(Box::new(|it| (it[0] == b"CLIENT").then(|| b"-NOPERM denied\r\n".to_vec())));
    world.acquired("other");
    world
}

#[test]
fn racing_waiter_pauses_while_the_node_is_slow_and_then_recovers() {
    let mut world = polled(false);
    start_waiter(&mut world);
    let before = round_trips_during(&mut world, secs(4), Duration::ZERO);
    let slow = round_trips_during(&mut world, secs(4), OVERLOADED);
    round_trips_during(&mut world, secs(20), Duration::ZERO);
    let after = round_trips_during(&mut world, secs(4), Duration::ZERO);
    assert!(slow <= 16 && after * 10 >= before * 8, "{before}, {slow} and {after}");
}

/// The lock is free at every check and taken at every attempt, as it is in a crowd.
#[test]
fn waiter_that_keeps_losing_races_pauses_at_a_shorter_delay() {
    let mut world =
        World::with_settings(World::greetings(1), |it| it.wait_queue = false).connected();
    world.acquired("other");
    world.nodes[0].instead = Some(Box::new(|it| (it[0] == b"PTTL").then(|| b":-2\r\n".to_vec())));
    start_waiter(&mut world);
    let count = round_trips_during(&mut world, secs(8), ms(30));
    assert!((4..=24).contains(&count), "{count}");
}

/// Returns a world in which a polling waiter starts behind `count` others that never respond.
fn behind_a_crowd(count: u64) -> World {
    let mut world = polled(true);
    world.taken_until(world.now.after(secs(600)));
    for serial in 0..count {
        world.join_as(Rival { ticket: Ticket::new(0, 1, serial), ..Rival::older() }, 0);
    }
    start_waiter(&mut world);
    world
}

#[test]
fn waiter_far_back_polls_a_slow_node_rarely() {
    let mut world = behind_a_crowd(200);
    let count = round_trips_during(&mut world, secs(8), OVERLOADED);
    assert!((3..=10).contains(&count), "{count}");
}

#[test]
fn one_slow_reply_does_not_make_a_waiter_sleep_behind_a_dead_crowd() {
    let mut world = behind_a_crowd(2000);
    round_trips_during(&mut world, ms(100), OVERLOADED);
    world.release_as_other(0);
    round_trips_during(&mut world, secs(2), Duration::ZERO);
    assert_eq!(world.engine.counts().queue_grants, 1);
}

/// A queued waiter that responded later would be dropped with any dead ones ahead of it.
#[test]
fn delay_within_the_node_timeout_causes_no_pause() {
    let mut racing = polled(false);
    start_waiter(&mut racing);
    for mut world in [racing, behind_a_crowd(200)] {
        for _ in 0..40 {
            assert!(round_trips_during(&mut world, CALL, ms(30)) > 0);
        }
    }
}

#[test]
fn waiter_does_not_pause_if_a_slow_quorum_reports_its_turn() {
    let mut world = World::new(3);
    world.acquired("other");
    for (node, notice) in ["reserved 0 300 3", "turn 0 300 3", "turn 0 300 3"].iter().enumerate() {
        world.answer_joins(node, notice);
    }
    world.taken_until(world.now.after(ms(100)));
    let deadline = Some(world.now.after(secs(300)));
    world.acquire(Spec { kind: LockKind::Shared, deadline, ..spec("r") });
    while world.engine.counts().queued == 0 {
        (0..3).for_each(|node| world.answer(node));
        world.pass(ms(200));
    }
    world.live(ms(5));
    assert_eq!(world.granted().kind, LockKind::Shared);
}

/// Calls lapse on an overloaded node, which then tells every caller that it is next.
#[test]
fn subscribed_waiter_backs_off_if_a_slow_node_keeps_reporting_lapsed_calls() {
    let mut world = World::new(1);
    world.acquired("other");
    world.answer_joins(0, "reserved 0 300 3");
    start_waiter(&mut world);
    world.answer(0);
    let count = round_trips_during(&mut world, secs(10), ms(500));
    assert!((3..=6).contains(&count), "{count}");
}
