//! A waiter treats a cluster's slow master like a slow server: it waits for the reply.

use quorlock::internal::request::Spec;
use test_support::world::{Command, NODE_TIMEOUT, World, ms, secs, watched};

use super::{multi_resource::take, patient, take_joins};

/// Returns a cluster on which other clients hold "r", "s" and "t". Its clock and scripts are known.
fn busy_cluster() -> World {
    let mut world = World::new(1);
    world.set_clusters();
    for resource in ["r", "s", "t", "earlier"] {
        take(&mut world, resource);
    }
    let earlier = world.acquire(Spec { resource: b"earlier", ..patient(&world) });
    world.settle();
    world.engine.cancel(world.now, earlier);
    world.carry();
    world.settle();
    world.take_logs();
    world
}

/// Starts a request for `spec`, and postpones the reply to its join. Returns the bytes that resume
/// that reply.
fn join_slowly(world: &mut World, spec: Spec<'_>) -> Vec<u8> {
    world.acquire(spec);
    world.answer(0);
    let late = world.postpone(0);
    assert_eq!(take_joins(world), 1);
    late
}

#[test]
fn waiter_sends_nothing_while_its_join_is_postponed() {
    let mut world = busy_cluster();
    let spec = patient(&world);
    let late = join_slowly(&mut world, spec);
    let commands = world.nodes[0].commands;
    world.live(ms(400));
    assert_eq!(world.nodes[0].commands, commands);
    world.feed(0, &late);
    world.live(ms(10));
    assert_eq!(world.entries(0).len(), 1, "the waiter keeps its place");
    world.release_as_other(0);
    world.live(secs(1));
    world.granted();
}

/// Each reply must reach its own waiter, although the calls are answered in another order.
#[test]
fn join_on_another_master_passes_postponed_ones() {
    let mut world = busy_cluster();
    let mut late = Vec::new();
    for resource in [b"r", b"t"] {
        let spec = Spec { resource, ..patient(&world) };
        late.extend(join_slowly(&mut world, spec));
    }
    world.acquire(Spec { resource: b"s", ..patient(&world) });
    world.answer(0);
    world.nodes[0].keys.remove(b"lock:s".as_slice());
    world.settle();
    let token = world.granted().token;
    assert_eq!(world.holders("s"), [Some(token.to_string())]);

    world.feed(0, &late);
    world.settle();
    let log = world.nodes[0].take_log();
    let is_for_s = |command: &Command| command.iter().any(|word| word == b"lock:s");
    assert!(log.iter().all(is_for_s), "the other waiters have nothing to do");
    assert_eq!(world.entries(0).len(), 2);
    world.release_as_other(0);
    world.live(secs(1));
    let token = world.granted().token;
    assert_eq!(world.held_by(token), [0]);
}

/// The other masters keep replying, so the session itself is never silent.
#[test]
fn timeout_is_unavailable_only_if_its_own_master_is_silent() {
    for (resource, is_silent) in [(b"r", true), (b"s", false)] {
        let mut world = busy_cluster();
        let other = Spec { resource: b"r", ..patient(&world) };
        world.acquire(Spec { deadline: Some(world.now.after(secs(1))), resource, ..watched("") });
        world.live(secs(1) - NODE_TIMEOUT * 2);
        if is_silent {
            for _ in 0..10 {
                world.pass(NODE_TIMEOUT / 5);
                world.postpone(0);
            }
        } else {
            world.take_logs();
            join_slowly(&mut world, other);
            world.live(NODE_TIMEOUT * 2);
        }
        let error = world.not_acquired();
        assert_eq!(error.is_unavailable(), is_silent, "{error}");
    }
}
