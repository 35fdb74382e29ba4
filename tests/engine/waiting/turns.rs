//! Several processes whose callers give one lock up and take it again at once: each gets its turn.

use std::time::Duration;

use quorlock::internal::{engine::Settings, request::Spec};

use super::herd::Herd;
use crate::world::{World, ms, secs, spec, watched};

const KEY: &[u8] = b"lock:r";

/// Of 600 locks, how many each of two processes gets that has so many callers.
fn shares(callers: usize, wanted: Spec<'_>, hold: Duration) -> [usize; 2] {
    let mut herd = Herd::new(2, 5, 7);
    (0..2 * callers).for_each(|caller| herd.ask(caller % 2, wanted));
    let mut shares = [0; 2];
    for _ in 0..600 {
        herd.run_until(|herd| !herd.held.is_empty());
        let (holder, grant) = herd.held.pop().unwrap();
        shares[holder] += 1;
        herd.settle(hold);
        // In one write.
        herd.clients[holder].release(herd.now, grant.lease, false);
        herd.ask(holder, wanted);
    }
    shares
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_nobody_has_more_than_twice_as_many_locks_as_another() {
    for micros in [10, 200, 1_000, 20_000] {
        let hold = Duration::from_micros(micros);
        for (callers, wanted) in
            [(1, watched("r")), (2, watched("r")), (4, watched("r")), (1, spec("r"))]
        {
            let [one, other] = shares(callers, wanted, hold);
            let is_fair = one.max(other) <= 2 * one.min(other);
            assert!(is_fair, "{callers} callers each, {hold:?}, {wanted:?}: {one} to {other}");
        }
    }
}

fn world(nodes: usize) -> World {
    let change = |settings: &mut Settings| settings.hand_overs = 7;
    World::with_settings(World::greetings(nodes), change).connected()
}

fn patient(world: &World) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(secs(3600))), ..spec("r") }
}

/// Takes the lock and gives it up, so many times, without any time between.
fn retake(world: &mut World, times: usize) {
    for _ in 0..times {
        let grant = world.acquired_by(patient(world));
        world.release(grant.lease);
        world.settle();
        world.events.clear();
    }
}

#[test]
fn who_is_alone_never_pauses_and_asks_seldom_whether_he_is() {
    let mut world = world(3);
    retake(&mut world, 100);
    for log in world.take_logs() {
        assert_eq!(log.iter().filter(|command| command[0] == b"DEL").count(), 3);
    }
}

/// A quorum of nodes works for either, and one for both.
#[test]
fn word_on_one_node_is_enough_and_buys_one_turn() {
    let mut world = world(5);
    for node in [3, 4] {
        world.nodes[node].up = false;
        world.cut(node);
    }
    world.nodes[2].wanted.insert(KEY.into());
    retake(&mut world, 8);
    assert!(world.nodes[2].wanted.is_empty(), "he has heard it");
    let only_try = world.acquired("r");
    world.release(only_try.lease);
    world.settle();
    world.events.clear();
    world.take_logs();
    world.acquire(patient(&world));
    world.settle();
    assert!(world.events.is_empty() && world.take_logs().iter().all(Vec::is_empty), "it rests");
    world.live(ms(6));
    let grant = world.granted();
    world.release(grant.lease);
    world.settle();
    world.events.clear();
    retake(&mut world, 7);
}

/// However little time there is to wait.
#[test]
fn a_turn_of_others_costs_nobody_the_lock() {
    let mut world = world(3);
    world.nodes[0].wanted.insert(KEY.into());
    retake(&mut world, 8);
    let hurried = Spec { deadline: Some(world.now.after(Duration::from_micros(10))), ..spec("r") };
    world.acquire(hurried);
    world.live(ms(6));
    world.granted();
}

#[test]
fn who_was_told_and_refused_all_the_same_leaves_word() {
    let mut world = world(3);
    world.taken_until(world.now.after(secs(10)));
    world.acquire(patient(&world));
    world.settle();
    assert!(world.nodes.iter().all(|node| node.wanted.is_empty()), "it may be his soon");
    for node in 0..3 {
        world.delete(node, "r");
    }
    world.taken_until(world.now.after(secs(10)));
    world.live(ms(1));
    assert!(world.nodes.iter().all(|node| node.wanted.contains(KEY)));
}
