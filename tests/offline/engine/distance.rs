//! The default node timeout follows the measured round trip.

use std::time::Duration;

use quorlock::internal::request::Spec;
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, spec, ttl};

/// Three of these round trips take longer than `STALL`.
const FAR: Duration = Duration::from_millis(200);

/// The shortest default wait for silent nodes.
const STALL: Duration = Duration::from_millis(500);

fn unconnected(adaptive: &[usize]) -> World {
    let mut world = World::unconnected(3);
    for node in adaptive {
        let id = world.id(*node);
        world.engine.nodes_mut().adapt_timeout_to(id);
    }
    world.pass(Duration::ZERO);
    world
}

/// Connects three nodes. Those in `near` answer the handshake at once, the others after `FAR`.
fn connected(adaptive: &[usize], near: &[usize]) -> World {
    let mut world = unconnected(adaptive);
    near.iter().for_each(|node| world.answer(*node));
    world.pass(FAR);
    world.settle();
    assert_eq!(world.ready(), 3);
    world
}

/// Returns how long an attempt waits for silent nodes.
fn timeout(world: &mut World, spec: Spec<'_>) -> Duration {
    world.acquire(spec);
    while world.events.is_empty() {
        world.pass(ms(1));
    }
    world.no_quorum().elapsed()
}

#[test]
fn timeout_is_three_round_trips_of_the_farthest_adaptive_node() {
    for (adaptive, near, expected) in [
        (&[0, 1, 2][..], &[][..], FAR * 3),
        (&[0, 1, 2], &[0, 1], FAR * 3),
        (&[0, 1, 2], &[0, 1, 2], STALL),
        (&[0, 1], &[0, 1], STALL),
        (&[], &[], NODE_TIMEOUT),
    ] {
        let found = timeout(&mut connected(adaptive, near), spec("r"));
        assert_eq!(found, expected, "adaptive {adaptive:?}, near {near:?}");
    }
}

#[test]
fn timeout_is_at_most_a_fifth_of_the_ttl() {
    let short = Spec { ttl: ttl(ms(2750)), ..spec("r") };
    assert_eq!(timeout(&mut connected(&[0, 1, 2], &[]), short), ms(550));
}

#[test]
fn disconnected_node_no_longer_raises_the_timeout() {
    let mut world = connected(&[0, 1, 2], &[0, 1]);
    world.nodes[2].up = false;
    world.cut(2);
    assert_eq!(timeout(&mut world, spec("r")), STALL);
}

#[test]
fn request_that_starts_before_the_handshake_gets_the_lock() {
    let mut world = unconnected(&[0, 1, 2]);
    world.acquire(Spec { deadline: Some(world.now.after(secs(5))), ..spec("r") });
    while world.events.is_empty() {
        world.pass(FAR);
        (0..3).for_each(|node| world.answer(node));
    }
    world.granted();
}

#[test]
fn extension_waits_for_distant_nodes() {
    let mut world = connected(&[0, 1, 2], &[]);
    world.acquire(spec("r"));
    world.pass(FAR);
    world.settle();
    let lease = world.granted().lease;
    world.extend(lease, TTL).unwrap();
    world.pass(FAR);
    world.settle();
    world.extended().unwrap();
}

#[test]
fn pause_of_a_nearby_node_does_not_raise_the_timeout() {
    let mut world = connected(&[0, 1, 2], &[0, 1, 2]);
    world.live(secs(3));
    world.acquire(spec("a"));
    world.live_on(&[0, 1], ms(800));
    world.granted();
    world.settle();
    assert_eq!(timeout(&mut world, spec("r")), STALL);
}

#[test]
fn reply_that_waited_unread_is_not_measured() {
    let mut world = connected(&[0, 1, 2], &[0, 1, 2]);
    world.live(secs(3));
    for resource in ["a", "b"] {
        world.acquire(spec(resource));
        (0..2).for_each(|node| world.answer(node));
        world.granted();
        let polled_at = world.now;
        world.now = world.now.after(ms(800));
        world.engine.nodes_mut().interrupt_measurements(polled_at);
        world.settle();
    }
    assert_eq!(timeout(&mut world, spec("r")), STALL);
}
