//! Offers of readers and permit requests, which the queue grants into a holder list.

use std::time::Duration;

use quorlock::{
    Token,
    internal::{kind::LockKind, request::Spec, script::Script},
};
use test_support::world::{World, ms, queue_call, secs, watched};

use super::{
    offers::{grant_on, offer},
    patient,
};

fn listed(kind: LockKind) -> Spec<'static> {
    Spec { kind, max_holders: 2, ..watched("r") }
}

fn lists(world: &World, node: usize, token: Token) -> bool {
    world.holders("r")[node].as_ref().is_some_and(|value| value.contains(token.as_str()))
}

#[test]
fn reader_and_lone_permit_need_no_command() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let mut world = World::new(3);
        let (_, token) = offer(&mut world, listed(kind));
        grant_on(&mut world, &[0, 1]);
        let grant = world.granted();
        assert_eq!((grant.token, grant.kind), (token, kind));
        assert!(world.nodes.iter().all(|node| node.inbox.is_empty()), "{kind:?}");
        grant_on(&mut world, &[2]);
        world.extended_by(grant.lease, &[1, 2]).expect("the late grant counts");
    }
}

#[test]
fn permit_beside_another_holder_is_confirmed_unless_one_node_has_counted() {
    for (nodes, confirmations) in [(3, 1), (1, 0)] {
        let (mut world, spec) = (World::new(nodes), listed(LockKind::Permit));
        let [first, _] = [(); 2].map(|()| world.acquired_by(spec));
        world.acquire(Spec { deadline: patient(&world).deadline, ..spec });
        world.live(Duration::ZERO);
        world.take_logs();
        world.engine.forbid_reuse(first.lease);
        world.engine.release(world.now, first.lease, false);
        world.carry();
        world.live(Duration::ZERO);
        assert!(world.granted().is_queue_grant);
        let log = world.nodes[0].take_log();
        let calls = |script| log.iter().filter(|it| Script::named(&it[1]) == Some(script)).count();
        assert_eq!([Script::Permit, Script::ExtendPermit].map(calls), [0, confirmations]);
    }
}

/// Nodes 0 and 1 each lack another holder, so they grant every offer, and each confirmation fails.
#[test]
fn waiter_backs_off_if_its_granted_permits_are_not_admitted() {
    let mut world = World::new(3);
    let until = world.now.after(secs(60));
    let ends = until.as_nanos() / 1_000_000 - 1;
    let line = |holder: &str| format!("\np {ends} 0 {} limit 2", holder.repeat(40));
    for (node, holders) in [&["a"][..], &["b"], &["a", "b"]].into_iter().enumerate() {
        let list = holders.iter().fold("permits:1".into(), |list: String, it| list + &line(it));
        world.nodes[node].keys.insert(b"lock:r".into(), (list.into(), until));
    }
    world.acquire(Spec { deadline: patient(&world).deadline, ..listed(LockKind::Permit) });
    for _ in 0..5_000 {
        world.pass(ms(1));
        (0..3).for_each(|node| world.answer(node));
    }
    // Each delay is random, and at most 0.1 s. Without one, every other round trip starts an attempt.
    let attempts = world.engine.stats().attempts;
    assert!(world.events.is_empty() && (50..300).contains(&attempts), "{attempts} attempts in 5 s");
}

#[test]
fn grant_that_crosses_a_cancellation_is_released_as_its_kind() {
    for kind in [LockKind::Shared, LockKind::Permit] {
        let mut world = World::new(3);
        let (id, token) = offer(&mut world, listed(kind));
        let queues = world.nodes[0].queues.clone();
        world.engine.cancel(world.now, id);
        world.carry();
        world.live(Duration::ZERO);
        // The node has missed the removal of the entry.
        world.nodes[0].queues = queues;
        world.release_as_other(0);
        assert!(lists(&world, 0, token));
        world.live(Duration::ZERO);
        assert!(!lists(&world, 0, token), "{kind:?}");
    }
}

#[test]
fn reader_keeps_its_grant_while_another_node_lags() {
    let mut world = World::new(3);
    let (_, token) = offer(&mut world, listed(LockKind::Shared));
    grant_on(&mut world, &[0]);
    world.live(ms(30));
    assert!(lists(&world, 0, token));
    world.live(secs(1));
    assert!(!lists(&world, 0, token));
}

#[test]
fn join_replaces_the_unwritten_call_that_would_only_serve_the_queue() {
    let (mut world, spec) = (World::new(3), listed(LockKind::Shared));
    offer(&mut world, spec);
    grant_on(&mut world, &[0, 1, 2]);
    let (grant, deadline) = (world.granted(), patient(&world).deadline);
    world.engine.release(world.now, grant.lease, false);
    world.acquire(Spec { deadline, ..spec });
    world.live(Duration::ZERO);
    world.granted();
    assert_eq!(world.nodes[0].take_log().iter().filter_map(queue_call).count(), 1);
}
