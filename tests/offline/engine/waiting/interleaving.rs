//! A waiter that returns its grants keeps its turn, even if a proxy runs a rival's calls between the
//! commands of one write, or the node has lost its scripts.

use quorlock::internal::{kind::LockKind, request::Spec, script::Script};
use test_support::world::{NODE_TIMEOUT, Rival, TTL, World, ms, secs, watched};

use super::{
    offers::{grant_on, offer},
    patient,
};

/// Returns a request of each kind that can offer a token.
fn requests() -> [Spec<'static>; 3] {
    let kinds = [(LockKind::Exclusive, 1), (LockKind::Shared, 100), (LockKind::Permit, 2)];
    kinds.map(|(kind, max_holders)| Spec { kind, max_holders, ..watched("r") })
}

/// Returns a world of `nodes` proxies, in which a request for `spec` was queued ahead of the younger
/// rival. The nodes in `granting` have granted it, and all replies are still in flight.
fn granted_behind_proxies(nodes: usize, granting: &[usize], spec: Spec<'_>) -> World {
    let mut world = World::unconnected(nodes);
    for node in &mut world.nodes {
        node.instead = Some(Box::new(|command| {
            (command[0] == b"CLIENT").then(|| b"-ERR unknown command\r\n".into())
        }));
    }
    let mut world = world.connected();
    world.taken_until(world.now.after(secs(600)));
    world.acquire(Spec { deadline: patient(&world).deadline, ..spec });
    world.live(ms(1));
    (0..nodes).for_each(|node| world.join_as(Rival::younger(), node));
    granting.iter().for_each(|node| world.release_as_other(*node));
    // Without a subscription, the waiter is granted the lock at its next poll.
    while world.nodes[0].inbox.is_empty() {
        world.pass(ms(1));
    }
    (0..nodes).for_each(|node| world.serve(node));
    world
}

/// Runs the pending commands of `node` with a join by the rival after each. Asserts that they
/// release the waiter's token, and that the rival never gets the lock.
fn interleave(world: &mut World, node: usize) {
    let rival = Rival::younger();
    let granted = world.holders("r")[node].clone();
    assert!(granted.is_some());
    let mut was_released = false;
    for byte in std::mem::take(&mut world.nodes[node].inbox) {
        world.nodes[node].inbox.push(byte);
        world.serve(node);
        was_released |= world.holders("r")[node] != granted;
        world.join_as(rival, node);
        assert_eq!(world.held_by(rival.token), [0; 0], "the rival went first");
    }
    assert!(was_released);
}

/// Asserts that the waiter gets the lock, and that the rival follows it.
fn assert_served_in_order(world: &mut World) {
    world.live(ms(200));
    let lease = world.granted().lease;
    world.release(lease);
    world.settle();
    assert!(world.held_by(Rival::younger().token).len() > world.nodes.len() / 2);
}

#[test]
fn waiter_that_gives_up_a_minority_keeps_its_turn() {
    for spec in requests() {
        let mut world = granted_behind_proxies(3, &[0, 1], spec);
        // The second grant is still in flight when the waiter gives up the first.
        world.deliver(0);
        world.deliver(2);
        world.pass(NODE_TIMEOUT);
        interleave(&mut world, 0);
        interleave(&mut world, 1);
        assert_served_in_order(&mut world);
    }
}

#[test]
fn waiter_that_loses_a_connection_keeps_its_turn() {
    for spec in requests() {
        let mut world = granted_behind_proxies(3, &[0, 1], spec);
        world.cut(2);
        interleave(&mut world, 0);
        interleave(&mut world, 1);
        assert_served_in_order(&mut world);
    }
}

#[test]
fn waiter_whose_grant_arrives_too_late_keeps_its_turn() {
    for spec in requests() {
        let mut world = granted_behind_proxies(1, &[0], Spec { min_validity: TTL / 2, ..spec });
        world.now = world.now.after(TTL / 2);
        world.deliver(0);
        interleave(&mut world, 0);
        assert_served_in_order(&mut world);
    }
}

/// The release and the join with which the waiter gives up its grants find no scripts, so both are
/// sent again. Other clients may have loaded one of the scripts by then.
#[test]
fn waiter_that_gives_up_a_minority_after_a_script_flush_keeps_its_turn() {
    let reloaded: [&[Script]; 3] = [&[], &[Script::Batch], &[Script::Queue]];
    for (spec, reloaded) in requests().into_iter().flat_map(|it| reloaded.map(|s| (it, s))) {
        println!("{:?} with {reloaded:?}", spec.kind);
        let mut world = World::new(3);
        offer(&mut world, spec);
        (0..3).for_each(|node| world.join_as(Rival::younger(), node));
        world.settle();
        grant_on(&mut world, &[0]);
        // The other grants are still in flight when the waiter gives up the first.
        (1..3).for_each(|node| world.release_as_other(node));
        world.pass(NODE_TIMEOUT);
        for node in 0..3 {
            world.nodes[node].scripts.clear();
            world.serve(node);
            world.nodes[node].scripts.extend(reloaded.iter().map(|it| it.digest().to_vec()));
            world.deliver(node);
            world.serve(node);
        }
        assert_eq!(world.held_by(Rival::younger().token), [0; 0], "the rival went first");
        assert_served_in_order(&mut world);
    }
}

/// Only the release finds no script, and a new offer follows it. Once that offer is granted, no
/// entry may remain.
#[test]
fn waiter_whose_release_is_repeated_behind_a_new_offer_leaves_no_entry() {
    for spec in requests() {
        let mut world = World::new(3);
        offer(&mut world, spec);
        world.nodes[0].scripts.retain(|digest| *digest == Script::Queue.digest());
        world.cut(2);
        world.serve(0);
        (0..2).for_each(|node| world.release_as_other(node));
        world.live(ms(100));
        world.granted();
        assert_eq!(world.entries(0), [], "{:?}", spec.kind);
    }
}
