//! While replies are very late, the waiters behind the front leave the nodes to those at it.

use std::time::Duration;

use quorlock::internal::{queue::CALL, request::Spec};
use test_support::world::{Rival, World, ms, secs, watched};

use super::{
    multi_resource::take,
    overload::{PROMPT, round_trips},
    patient,
};

/// The default interval of a waiter's rechecks.
const RECHECK: Duration = Duration::from_secs(5);

/// Returns a world in which a request has joined the queue of "r", behind a rival if `is_second`.
/// The holder has not come through the queue, so the waiter must soon track the key.
fn waiting(is_second: bool) -> World {
    let mut world = World::unconnected(3);
    world.pass(Duration::ZERO);
    round_trips(&mut world, 6, PROMPT);
    world.taken_until(world.now.after(secs(600)));
    if is_second {
        (0..3).for_each(|node| world.join_as(Rival::older(), node));
    }
    world.acquire(patient(&world));
    round_trips(&mut world, 6, PROMPT);
    world
}

/// Keeps the nodes' replies `delay` late for `time`, while requests join other queues. Returns
/// the number of commands for "r" that node 0 has run.
fn commands_while_late(world: &mut World, delay: Duration, time: Duration) -> usize {
    let end = world.now.after(time);
    let mut count = 0;
    while world.now < end {
        let name = format!("other-{}", world.nodes[0].keys.len());
        take(world, &name);
        world.acquire(Spec {
            node_timeout: secs(1),
            deadline: Some(end.after(secs(60))),
            ..watched(&name)
        });
        count += commands_for_r(world);
        round_trips(world, 1, delay);
    }
    count
}

/// Returns the number of commands for "r" that node 0 has yet to run.
fn commands_for_r(world: &World) -> usize {
    const NAME: &[u8] = b"\nlock:r\r";
    world.nodes[0].inbox.windows(NAME.len()).filter(|it| *it == NAME).count()
}

#[test]
fn waiter_behind_the_front_asks_nothing_while_replies_are_very_late() {
    let mut world = waiting(true);
    assert_eq!(commands_while_late(&mut world, ms(60), secs(2)), 0);
    world.settle();
    world.live(CALL);
    (0..3).for_each(|node| world.delete(node, "r"));
    world.live(secs(1));
    world.granted();
}

#[test]
fn waiter_behind_the_front_tracks_its_key_if_replies_are_only_late() {
    assert_ne!(commands_while_late(&mut waiting(true), ms(40), ms(200)), 0);
}

#[test]
fn lasting_delay_postpones_the_second_waiter_by_at_most_a_recheck() {
    let mut world = waiting(true);
    assert_eq!(commands_while_late(&mut world, ms(60), RECHECK - ms(120)), 0);
    assert_ne!(commands_while_late(&mut world, ms(60), ms(300)), 0);
}

#[test]
fn first_waiter_checks_however_late_the_replies_are() {
    let mut world = waiting(false);
    commands_while_late(&mut world, ms(60), secs(1));
    world.extended_until(world.now.after(secs(900)));
    assert_ne!(commands_while_late(&mut world, ms(60), ms(180)), 0);
}
