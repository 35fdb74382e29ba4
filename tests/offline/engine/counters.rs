//! The rounds that a fenced acquire needs for new and for diverged counters.

use std::time::Duration;

use quorlock::Fencing;
use test_support::{model::server::EPOCH, world::World};

use super::fencing::{commands, counting, counts, fenced};

fn set_clocks(world: &mut World, clocks: [i64; 3]) {
    for (node, clock) in world.nodes.iter_mut().zip(clocks) {
        node.wipe();
        node.epoch = Duration::from_micros(clock as u64);
        let reply = format!("*2\r\n$10\r\n{}\r\n$6\r\n{clock}\r\n", EPOCH.as_secs());
        node.instead = Some(Box::new(move |it| (it[0] == b"TIME").then(|| reply.clone().into())));
    }
    world.take_logs();
}

#[test]
fn new_counters_agree_and_follow_a_step_of_the_clocks() {
    let mut greetings = World::greetings(3);
    greetings.iter_mut().for_each(|it| it.probe_key = Some(b"nobody".as_slice().into()));
    let mut world = World::with_greetings(greetings);
    set_clocks(&mut world, [485_000, 500_000, 515_000]);
    let mut world = world.connected();
    for (step, is_one_round) in [(0, true), (200_000, false), (200_000, true)] {
        set_clocks(&mut world, [485_000, 500_000, 515_000].map(|clock| clock + step));
        world.acquire(fenced(Fencing::OneRoundTrip));
        world.settle();
        world.granted();
        assert_eq!(commands(&mut world) == [1; 3], is_one_round, "step {step}");
        let count = EPOCH.as_micros() as i64 + step + if is_one_round { 525_001 } else { 515_001 };
        assert_eq!(counts(&world), [count; 3]);
    }
}

#[test]
fn grant_after_the_release_still_aligns_the_counters() {
    for before in [[4, 4, 9], [4, 4, 1], [4, 6, 1], [4, 6, 9]] {
        let mut world = counting(&before);
        world.acquire(fenced(Fencing::OneRoundTrip));
        [0, 1, 0, 1].into_iter().for_each(|node| world.answer(node));
        let lease = world.granted().lease;
        world.release(lease);
        world.settle();
        assert_eq!(counts(&world), [before.iter().max().unwrap() + 1; 3], "{before:?}");
    }
}

#[test]
fn single_node_confirms_with_its_grant() {
    let mut world = counting(&[4]);
    world.acquire(fenced(Fencing::Confirmed));
    world.settle();
    assert_eq!(world.granted().fencing_token.unwrap().get(), 5);
    assert_eq!(commands(&mut world), [1]);
}
