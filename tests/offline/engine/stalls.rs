//! By default, a short stall of a quorum or a closed connection is a delay and not an error.

use std::time::Duration;

use quorlock::{
    ExtendError, Fencing,
    internal::{
        engine::{Event, Reporting},
        request::Spec,
    },
};
use test_support::world::{NODE_TIMEOUT, TTL, World, ms, secs, spec, ttl, votes};

fn with_defaults(nodes: usize) -> World {
    let mut world = World::new(nodes);
    world.engine.node_ids().for_each(|node| world.engine.nodes_mut().adapt_timeout_to(node));
    world
}

/// Lets time pass without replies until there is an event, and returns how long that took.
fn wait(world: &mut World) -> Duration {
    let start = world.now;
    while world.events.is_empty() {
        world.pass(ms(1));
    }
    world.now.since(start)
}

/// Returns a request with a TTL of 400 ms, and the default node timeout for that.
fn short() -> Spec<'static> {
    Spec { ttl: ttl(ms(400)), node_timeout: ms(20), ..spec("r") }
}

#[test]
fn short_lock_outlasts_a_stall_or_a_slow_handshake() {
    for nodes in [1, 3] {
        for mut world in [World::new(nodes), World::unconnected(nodes)] {
            world
                .engine
                .node_ids()
                .for_each(|node| world.engine.nodes_mut().adapt_timeout_to(node));
            world.acquire(short());
            world.pass(ms(190));
            world.settle();
            let grant = world.granted();
            assert!(grant.valid_until.since(world.now) < ms(210));
            world.engine.extend(world.now, grant.lease, short().ttl, short().node_timeout).unwrap();
            world.carry();
            world.pass(ms(190));
            world.settle();
            world.extended().unwrap();
        }
    }
}

#[test]
fn explicit_node_timeout_ends_the_wait_for_a_short_lock() {
    let mut world = World::new(1);
    world.acquire(short());
    assert_eq!(wait(&mut world), ms(20));
}

#[test]
fn every_round_outlasts_a_stall() {
    for (nodes, fencing) in [(1, Fencing::Off), (3, Fencing::Off), (3, Fencing::Confirmed)] {
        let mut world = with_defaults(nodes);
        let stall_each_round = |world: &mut World| {
            while world.events.is_empty() {
                world.pass(ms(490));
                (0..nodes).for_each(|node| world.serve(node));
                (0..nodes).for_each(|node| world.deliver(node));
            }
        };
        world.acquire(Spec { fencing, ..spec("r") });
        stall_each_round(&mut world);
        let lease = world.granted().lease;
        world.extend(lease, TTL).unwrap();
        stall_each_round(&mut world);
        world.extended().unwrap();
        world.engine.release(world.now, lease, Reporting::Awaited);
        world.carry();
        stall_each_round(&mut world);
        assert!(matches!(world.events[0], Event::Released { result: Ok(()), .. }));
        assert_eq!(world.engine.counts().attempts, 1);
    }
}

#[test]
fn wait_is_limited_by_the_ttl_the_deadline_and_the_validity() {
    let deadline = Some(with_defaults(1).now.after(ms(120)));
    for (spec, expected) in [
        (spec("r"), ms(500)),
        (Spec { ttl: ttl(secs(16)), ..spec("r") }, ms(800)),
        (Spec { ttl: ttl(secs(2)), ..spec("r") }, ms(500)),
        (short(), ms(200)),
        (Spec { deadline, ..short() }, ms(120)),
        (Spec { deadline, ..spec("r") }, ms(120)),
        (Spec { min_validity: ms(9698), ..spec("r") }, ms(200)),
    ] {
        let mut world = with_defaults(1);
        world.acquire(spec);
        assert_eq!(wait(&mut world), expected);
    }
}

#[test]
fn stalled_extension_ends_with_the_validity() {
    for nodes in [1, 3] {
        let mut world = with_defaults(nodes);
        let grant = world.acquired("r");
        // The validity ends after the node timeout, and between two postponements.
        let validity = NODE_TIMEOUT * 2 + ms(7);
        world.pass(grant.valid_until.since(world.now) - validity);
        world.extend(grant.lease, TTL).unwrap();
        assert_eq!(wait(&mut world), validity);
        assert!(matches!(world.extended(), Err(ExtendError::Expired)));
    }
}

#[test]
fn t5_partial_progress_does_not_extend_the_deadline() {
    for (mut world, timeout) in [(with_defaults(1), ms(500)), (World::new(1), NODE_TIMEOUT)] {
        let deadline = world.now.after(timeout);
        world.acquire(spec("r"));
        world.serve(0);
        // All but the last byte of the reply arrive in time.
        while world.nodes[0].outbox.len() > 1 {
            world.pass(timeout / 5);
            let byte = world.nodes[0].outbox.remove(0);
            world.feed(0, &[byte]);
        }
        wait(&mut world);
        assert_eq!(world.now, deadline);
        assert_eq!(votes(&world.no_quorum()), ["timed out after sending"]);
        world.settle();
        assert_eq!(world.holders("r"), [None]);
        world.acquired("r");
    }
}

#[test]
fn release_follows_a_stalled_acquire_on_its_connection() {
    let mut world = with_defaults(1);
    world.acquire(Spec { ttl: ttl(secs(60)), ..spec("r") });
    assert_eq!(wait(&mut world), ms(950));
    world.serve(0);
    assert_eq!(world.nodes[0].log[0][0], b"SET");
    assert_eq!(world.holders("r"), [None]);
}

#[test]
fn dead_minority_costs_only_the_node_timeout() {
    let mut world = with_defaults(3);
    let now = world.now;
    world.nodes[0].hold(now, b"lock:r", b"other", 60_000);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    assert_eq!(wait(&mut world), NODE_TIMEOUT);
    assert!(world.not_acquired().is_contended());
}

#[test]
fn operations_survive_closed_connections() {
    for (nodes, has_run) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut world = World::new(nodes);
        let close = |world: &mut World| {
            (0..nodes).filter(|_| has_run).for_each(|node| world.serve(node));
            for node in 0..nodes {
                world.nodes[node].inbox.clear();
                world.cut(node);
            }
            world.live(ms(1));
        };
        world.acquire(spec("r"));
        close(&mut world);
        let lease = world.granted().lease;
        world.extend(lease, TTL).unwrap();
        close(&mut world);
        world.extended().unwrap();
        world.engine.release(world.now, lease, Reporting::Awaited);
        world.carry();
        close(&mut world);
        assert!(matches!(world.events[0], Event::Released { result: Ok(()), .. }));
    }
}

/// The first copy can still arrive, but only raises the expiry.
#[test]
fn repeated_extension_does_not_limit_a_longer_one() {
    let mut world = World::new(1);
    let lease = world.acquired("r").lease;
    world.extend(lease, TTL).unwrap();
    world.cut(0);
    world.live(ms(1));
    world.extended().unwrap();
    world.extend(lease, TTL * 3).unwrap();
    world.settle();
    world.extended().unwrap();
    assert!(world.engine.valid_until(lease).since(world.now) > TTL * 2);
}

/// Such a node cannot vote, so its reply would count as a refusal although it has the lock.
#[test]
fn extension_is_not_repeated_on_a_node_whose_grant_was_lost_too() {
    let mut world = World::new(3);
    world.acquire(spec("r"));
    (0..2).for_each(|node| world.answer(node));
    let lease = world.granted().lease;
    world.extend(lease, TTL).unwrap();
    world.serve(2);
    assert_eq!(world.nodes[2].take_log().len(), 2, "the acquire and the extension should run");
    world.cut(2);
    world.live_on(&[2], ms(1));
    assert_eq!(world.ready(), 3);
    assert_eq!(world.nodes[2].log.len(), 0);
    world.settle();
    world.extended().unwrap();
}
