//! Every end of a hold serves the wait queue, however late its command runs.

use std::time::Duration;

use quorlock::internal::ids::LeaseId;
use test_support::{
    model::NO_SCRIPT,
    world::{Rival, World, ms, queue_call, secs},
};

use super::offers::{grant_on, offered};

/// Returns a world in which the engine holds the lock on all nodes, and a rival waits for it.
fn held_before_a_rival() -> (World, LeaseId) {
    let (mut world, _) = offered();
    grant_on(&mut world, &[0, 1, 2]);
    let lease = world.granted().lease;
    (0..3).for_each(|node| world.join_as(Rival::younger(), node));
    world.settle();
    (world, lease)
}

/// Releases the lock while all nodes reject the release with `error`, and then ends that fault.
fn release_rejected_with(world: &mut World, lease: LeaseId, error: &'static str) {
    for node in &mut world.nodes {
        let reject = move |command: &_| queue_call(command).is_none().then(|| error.into());
        node.instead = Some(Box::new(reject));
    }
    world.release(lease);
    world.live(Duration::ZERO);
    world.nodes.iter_mut().for_each(|node| node.instead = None);
}

#[test]
fn queue_is_served_after_a_release_that_needs_its_script() {
    let (mut world, lease) = held_before_a_rival();
    for node in &mut world.nodes {
        node.instead = Some(Box::new(|it| (it[0] == b"EVALSHA").then(|| NO_SCRIPT.into())));
    }
    world.release(lease);
    world.settle();
    assert_eq!(world.held_by(Rival::younger().token), [0, 1, 2]);
}

#[test]
fn queue_is_served_after_a_release_on_a_new_connection() {
    let (mut world, lease) = held_before_a_rival();
    world.release(lease);
    for node in 0..3 {
        world.nodes[node].inbox.clear();
        world.cut(node);
    }
    world.live(ms(400));
    assert_eq!(world.held_by(Rival::younger().token), [0, 1, 2]);
}

#[test]
fn queue_is_served_after_a_release_that_a_busy_node_has_delayed() {
    let (mut world, lease) = held_before_a_rival();
    release_rejected_with(&mut world, lease, "-BUSY Redis is busy\r\n");
    world.live(ms(400));
    assert_eq!(world.held_by(Rival::younger().token), [0, 1, 2]);
}

#[test]
fn queue_is_served_after_a_release_that_the_acl_has_delayed() {
    let (mut world, lease) = held_before_a_rival();
    release_rejected_with(&mut world, lease, "-NOPERM No permissions to access a key\r\n");
    world.live(secs(1) - ms(100));
    (0..3).for_each(|node| world.join_as(Rival::younger(), node));
    world.live(ms(200));
    assert_eq!(world.held_by(Rival::younger().token), [0, 1, 2]);
}

/// The reply to the `leave` is the last one, and it produces no event.
#[test]
fn connection_to_a_replica_closes_after_the_last_reply_to_a_release() {
    let (mut world, lease) = held_before_a_rival();
    world.nodes[0].instead = Some(Box::new(|command| match queue_call(command) {
        Some(_) => Some(NO_SCRIPT.into()),
        None => Some(b"-READONLY You can't write against a replica\r\n".into()),
    }));
    world.release(lease);
    world.answer(0);
    assert_eq!(world.ready(), 2);
}
