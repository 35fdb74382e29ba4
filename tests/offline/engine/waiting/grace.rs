//! A waiter leaves a deleted key to this crate's holders for as long as they need to notice.

use std::time::Duration;

use quorlock::internal::{engine::Reporting, kind::LockKind, lease::Ownership, request::Spec};
use test_support::world::{KEY, NODE_TIMEOUT, Rival, TTL, World, ms, secs, ttl, watched};

use super::{
    GRACE, patient,
    vanishing::{assert_granted_after, on_all},
};

/// The time that a hundred readers need to notice a deletion and write back.
const LIST_GRACE: Duration = Duration::from_millis(1090);

/// The interval between the extensions of a lock with the default TTL.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval between the checks of a queued waiter that gets no notifications.
const POLL: Duration = Duration::from_millis(150);

const HOUR: Duration = Duration::from_secs(3600);

fn untracked(nodes: usize) -> World {
    let mut greetings = World::greetings(nodes);
    greetings.iter_mut().for_each(|greeting| greeting.tracking = false);
    World::with_settings(greetings, |_| ()).connected()
}

fn labelled_value() -> String {
    "a".repeat(40) + " host:1"
}

/// Returns the value of a read lock whose only reader stays for `left`.
fn list_value(world: &World, left: Duration) -> String {
    let ends = world.now.after(left).as_nanos() / 1_000_000;
    format!("shared:1\nr {ends} 1 {}", "a".repeat(40))
}

/// Gives "r" this `value` for `left`, and lets a writer wait for a second.
fn wait_behind(world: &mut World, value: &str, left: Duration) {
    for node in &mut world.nodes {
        node.keys.insert(KEY.into(), (value.into(), world.now.after(left)));
    }
    world.acquire(patient(world));
    world.live(secs(1));
}

fn delete(world: &mut World) {
    on_all(world, |world, node| world.delete(node, "r"));
}

#[test]
fn readers_get_the_time_that_a_full_list_needs() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes);
        let list = list_value(&world, HOUR);
        wait_behind(&mut world, &list, HOUR);
        delete(&mut world);
        assert_granted_after(&mut world, LIST_GRACE, ms(1));
    }
}

#[test]
fn holders_without_notifications_get_until_their_next_extension() {
    for nodes in [1, 3] {
        let list = list_value(&untracked(nodes), HOUR);
        for (value, grace) in [(labelled_value(), GRACE), (list, LIST_GRACE)] {
            let mut world = untracked(nodes);
            wait_behind(&mut world, &value, HOUR);
            delete(&mut world);
            assert_granted_after(&mut world, EXTENSION_INTERVAL + grace, POLL);
        }
    }
}

#[test]
fn holder_from_the_queue_needs_no_label_for_that() {
    let mut world = untracked(1);
    wait_behind(&mut world, "web-1", HOUR);
    world.join_as(Rival::older(), 0);
    world.release_as_other(0);
    world.live(secs(1));
    assert_eq!(world.held_by(Rival::older().token), [0]);
    delete(&mut world);
    assert_granted_after(&mut world, EXTENSION_INTERVAL + GRACE, POLL);
}

#[test]
fn deletion_of_the_queue_too_does_not_shorten_the_grace() {
    let mut world = untracked(1);
    wait_behind(&mut world, &labelled_value(), HOUR);
    delete(&mut world);
    world.nodes[0].delete_queues();
    assert_granted_after(&mut world, EXTENSION_INTERVAL + GRACE, POLL);
}

#[test]
fn other_libraries_get_no_longer_grace() {
    for value in ["web-1".into(), "a".repeat(40)] {
        let mut world = untracked(1);
        wait_behind(&mut world, &value, HOUR);
        delete(&mut world);
        assert_granted_after(&mut world, GRACE, POLL);
    }
}

#[test]
fn other_library_that_follows_our_holder_gets_no_longer_grace() {
    let mut world = untracked(1);
    wait_behind(&mut world, &labelled_value(), HOUR);
    world.taken_until(world.now.after(TTL));
    world.live(secs(1));
    delete(&mut world);
    assert_granted_after(&mut world, GRACE, POLL);
}

#[test]
fn grace_ends_with_the_lock() {
    let left = secs(3);
    let list = list_value(&untracked(1), left);
    for value in [labelled_value(), list] {
        let mut world = untracked(1);
        wait_behind(&mut world, &value, left);
        delete(&mut world);
        assert_granted_after(&mut world, left - secs(1), POLL);
    }
}

#[test]
fn expired_list_gets_no_longer_grace() {
    for mut world in [World::new(1), untracked(1)] {
        let list = list_value(&world, secs(3));
        wait_behind(&mut world, &list, secs(3));
        assert_granted_after(&mut world, secs(2), 2 * POLL + GRACE);
    }
}

#[test]
fn release_gets_no_grace() {
    let list = list_value(&untracked(1), HOUR);
    for value in [labelled_value(), list] {
        let mut world = untracked(1);
        wait_behind(&mut world, &value, HOUR);
        world.release_as_other(0);
        world.live(POLL);
        world.granted();
    }
}

/// The waiter is paused while its turn comes and goes, and later holders empty the queue.
#[test]
fn missed_release_gets_no_longer_grace() {
    let mut world = untracked(1);
    wait_behind(&mut world, &labelled_value(), HOUR);
    delete(&mut world);
    world.nodes[0].delete_queues();
    world.pass(secs(1));
    world.live(GRACE + ms(1));
    world.granted();
}

/// The waiter reads its place only after the pause, which makes that place seem recent.
#[test]
fn release_that_is_missed_behind_an_unread_reply_gets_no_longer_grace() {
    let mut world = untracked(1);
    wait_behind(&mut world, &labelled_value(), HOUR);
    while world.nodes[0].inbox.is_empty() {
        world.pass(ms(1));
    }
    world.serve(0);
    delete(&mut world);
    world.nodes[0].delete_queues();
    world.now = world.now.after(secs(1));
    world.deliver(0);
    world.live(POLL + GRACE + ms(1));
    world.granted();
}

/// The hold ends before the waiter's next check, and an expiry serves no queue.
#[test]
fn short_minimum_hold_gets_no_longer_grace() {
    for kind in [LockKind::Exclusive, LockKind::Shared] {
        let mut holder = untracked(1);
        let grant = holder.acquired_by(Spec { kind, max_holders: 100, ..watched("r") });
        let value = match kind {
            LockKind::Shared => list_value(&holder, TTL),
            _ => labelled_value(),
        };
        let mut world = untracked(1);
        wait_behind(&mut world, &value, TTL);
        holder.live(secs(1));

        let owner = Ownership {
            kind,
            resource: b"r",
            token: grant.token,
            node_timeout: NODE_TIMEOUT,
            min_hold: Some(ttl(secs(1) + ms(5))),
        };
        holder.engine.release_owned(holder.now, grant.lease, owner, Reporting::Unawaited);
        holder.carry();
        holder.settle();
        world.nodes[0].keys = holder.nodes[0].keys.clone();
        world.pass(ms(10));
        world.live(POLL + GRACE);
        world.granted();
    }
}
