//! Fairness between processes whose callers release a lock and immediately acquire it again.

use std::time::Duration;

use quorlock::internal::{engine::Settings, request::Spec};

use super::herd::Herd;
use crate::world::{World, ms, secs, spec, watched};

const KEY: &[u8] = b"lock:r";

/// Returns how many of 600 acquisitions go to each of two processes with `callers` callers each.
fn shares(callers: usize, wanted: Spec<'_>, hold: Duration) -> [usize; 2] {
    let mut herd = Herd::new(2, 5, 7);
    (0..2 * callers).for_each(|caller| herd.ask(caller % 2, wanted));
    let mut shares = [0; 2];
    for _ in 0..600 {
        herd.run_until(|herd| !herd.held.is_empty());
        let (holder, grant) = herd.held.pop().unwrap();
        shares[holder] += 1;
        herd.settle(hold);
        // The release and the next acquire are sent in one write.
        herd.clients[holder].release(herd.now, grant.lease, false);
        herd.ask(holder, wanted);
    }
    shares
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_no_process_gets_more_than_twice_the_share_of_another() {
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
    let change = |settings: &mut Settings| settings.max_handoffs = 7;
    World::with_settings(World::greetings(nodes), change).connected()
}

fn patient(world: &World) -> Spec<'static> {
    Spec { deadline: Some(world.now.after(secs(3600))), ..spec("r") }
}

/// Acquires and releases the lock `times` times without advancing time.
fn retake(world: &mut World, times: usize) {
    for _ in 0..times {
        let grant = world.acquired_by(patient(world));
        world.release(grant.lease);
        world.settle();
        world.events.clear();
    }
}

#[test]
fn uncontended_holder_never_pauses_and_rarely_checks_the_marker() {
    let mut world = world(3);
    retake(&mut world, 100);
    for log in world.take_logs() {
        assert_eq!(log.iter().filter(|command| command[0] == b"DEL").count(), 3);
    }
}

/// The holder and the waiter may reach different quorums, which share only one node.
#[test]
fn contention_marker_on_one_node_causes_one_pause() {
    let mut world = world(5);
    for node in [3, 4] {
        world.nodes[node].up = false;
        world.cut(node);
    }
    world.nodes[2].contention_markers.insert(KEY.into());
    retake(&mut world, 8);
    assert!(world.nodes[2].contention_markers.is_empty(), "the marker was consumed");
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

/// The request must make an attempt even if its deadline falls within the pause.
#[test]
fn fairness_pause_does_not_fail_a_request_with_a_short_deadline() {
    let mut world = world(3);
    world.nodes[0].contention_markers.insert(KEY.into());
    retake(&mut world, 8);
    let hurried = Spec { deadline: Some(world.now.after(Duration::from_micros(10))), ..spec("r") };
    world.acquire(hurried);
    world.live(ms(6));
    world.granted();
}

#[test]
fn waiter_refused_after_a_notification_sets_the_contention_marker() {
    let mut world = world(3);
    world.taken_until(world.now.after(secs(10)));
    world.acquire(patient(&world));
    world.settle();
    assert!(
        world.nodes.iter().all(|node| node.contention_markers.is_empty()),
        "the first refusal sets no marker"
    );
    for node in 0..3 {
        world.delete(node, "r");
    }
    world.taken_until(world.now.after(secs(10)));
    world.live(ms(1));
    assert!(world.nodes.iter().all(|node| node.contention_markers.contains(KEY)));
}
