//! Which scripts a connection sends, and when.

use quorlock::internal::{
    engine::{Event, Reporting},
    lease::Ownership,
    request::Spec,
    script::Script,
};
use test_support::world::{NODE_TIMEOUT, World, ms, secs, watched};

#[test]
fn warm_node_is_sent_no_script() {
    let mut world = World::unconnected(1);
    world.nodes[0].scripts.extend(Script::ALL.map(|script| script.digest().to_vec()));
    let mut world = world.connected();
    lock_once(&mut world);
    assert_eq!((&world.nodes[0].sources[..], world.nodes[0].writes), (&[][..], 4));
}

#[test]
fn cold_node_is_sent_a_script_once_with_its_first_call() {
    let mut world = World::unconnected(1);
    world.nodes[0].scripts.clear();
    let mut world = world.connected();
    lock_once(&mut world);
    lock_once(&mut world);
    assert_eq!(world.nodes[0].writes, 6);
    world.cut(0);
    world.live(secs(1));
    lock_once(&mut world);
    assert_eq!(world.nodes[0].sources, [Script::Batch]);
}

#[test]
fn cold_node_is_sent_the_script_for_a_release_behind_the_acquire() {
    let mut world = World::unconnected(1);
    world.nodes[0].scripts.clear();
    let mut world = world.connected();
    world.acquired("r");
    assert_eq!(world.nodes[0].sources, [Script::Batch]);
}

#[test]
fn unanswered_release_is_copied_once_before_an_exit() {
    let mut world = World::new(1);
    let grant = world.acquired("r");
    world.nodes[0].scripts.clear();
    world.release(grant.lease);
    let nodes = world.engine.node_ids().collect();
    world.engine.copy_unanswered_releases(world.now, nodes);
    world.engine.copy_unanswered_releases(world.now, nodes);
    let outgoing = world.engine.nodes().outgoing(world.id(0));
    assert_eq!(String::from_utf8_lossy(outgoing).matches("$4\r\nEVAL\r\n").count(), 1);

    // A locker can outlive the thread whose end has caused the copy.
    world.settle();
    assert_eq!(world.holders("r"), [None]);
    assert_eq!(world.engine.leases().releasing(), 0);
    assert!(world.engine.nodes().is_ready(world.id(0)));
}

#[test]
fn each_flush_costs_one_copy_of_the_queue_script() {
    let mut world = World::new(1);
    for names in [0..1, 1..2, 2..14] {
        world.nodes[0].scripts.clear();
        for name in names.map(|name| name.to_string()) {
            let until = world.now.after(secs(60));
            world.nodes[0].keys.insert(format!("lock:{name}").into(), (b"theirs".to_vec(), until));
            world.acquire(Spec { resource: name.as_bytes(), deadline: Some(until), ..watched("") });
        }
        world.live(ms(1));
    }
    assert_eq!(world.entries(0).len(), 14);
    assert_eq!(world.nodes[0].sources.iter().filter(|it| **it == Script::Queue).count(), 3);
}

#[test]
fn first_release_on_a_cold_node_needs_no_reply() {
    for denied in ["nothing", "EVAL", "EVALSHA", "SCRIPT"] {
        let mut world = World::unconnected(1);
        world.nodes[0].scripts.clear();
        world.nodes[0].instead = Some(Box::new(move |command| {
            (command[0] == denied.as_bytes()).then(|| b"-NOPERM no permissions\r\n".into())
        }));
        let mut world = world.connected();
        let grant = world.acquired("r");
        world.release(grant.lease);
        world.carry();
        world.serve(0);
        assert!(world.nodes[0].keys.is_empty(), "without {denied}");
    }
}

/// A release by token ends the guard, whose own release then follows. The node lacks the scripts
/// for the first `misses` of the two.
#[test]
fn flush_does_not_change_which_release_finds_the_lock() {
    for misses in 0..=2 {
        let mut world = World::new(1);
        lock_once(&mut world);
        let grant = world.acquired("r");
        let owner = Ownership {
            kind: grant.kind,
            resource: b"r",
            token: grant.token,
            node_timeout: NODE_TIMEOUT,
            min_hold: None,
        };
        let scripts = world.nodes[0].scripts.clone();
        let serve = |world: &mut World, is_miss: bool| {
            world.nodes[0].scripts = if is_miss { Default::default() } else { scripts.clone() };
            world.carry();
            world.serve(0);
        };
        let first = world.engine.release_token(world.now, owner, Reporting::Awaited);
        serve(&mut world, misses > 0);
        let second = world.engine.release_owned(world.now, grant.lease, owner, Reporting::Awaited);
        serve(&mut world, misses > 1);
        world.settle();
        let is_ok = |id| {
            let is_success = |it: &Event| matches!(it, Event::Released { lease, result: Ok(()) } if *lease == id);
            world.events.iter().any(is_success)
        };
        assert!(is_ok(first), "{misses} misses: {:?}", world.events);
        assert_eq!(is_ok(second), misses == 1, "only a release that deletes the key succeeds");
    }
}

fn lock_once(world: &mut World) {
    let grant = world.acquired("r");
    world.release(grant.lease);
    world.settle();
    assert!(matches!(world.events.remove(0), Event::Released { result: Ok(()), .. }));
}
