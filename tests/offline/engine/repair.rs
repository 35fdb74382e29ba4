//! Repair: restoring a lock on nodes that lost it, and when those nodes count again.

use std::time::Duration;

use quorlock::{ExtendError, Fencing, internal::engine::Grant};
use test_support::world::{TTL, World, ms};

use super::fencing::{commands, confirmed_by_two, counting, counts, fenced, set_to};

fn mending(counts: &[i64]) -> World {
    let greetings = World::greetings(counts.len());
    let world = World::with_settings(greetings, |settings| settings.repair = true);
    set_to(counts, world.connected())
}

/// Acquires a lock on three nodes, wipes node 2, and extends once so that the engine notices.
fn lost_on_one(world: &mut World, fencing: Fencing) -> Grant {
    let grant = world.acquired_by(fenced(fencing));
    world.nodes[2].delete_locks();
    world.nodes[2].hashes.clear();
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(world.holders("r")[2], None, "it denied it, and was not asked to take it yet");
    grant
}

#[test]
fn extension_repairs_the_lock_if_repair_is_on() {
    let mut world = mending(&[0, 0, 0]);
    let grant = lost_on_one(&mut world, Fencing::Confirmed);
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(world.holders("r"), vec![Some(grant.token.to_string()); 3]);
    assert_eq!(counts(&world), [1, 1, 1], "with the token as its count");
    world.release(grant.lease);
    world.settle();
    assert_eq!(world.holders("r"), [None, None, None]);
}

#[test]
fn nothing_is_repaired_if_repair_is_off() {
    let mut world = counting(&[0, 0, 0]);
    let grant = lost_on_one(&mut world, Fencing::Confirmed);
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(world.holders("r")[2], None);
}

#[test]
fn a_repaired_node_counts_only_after_an_extension_that_did_not_need_it() {
    for fencing in [Fencing::Off, Fencing::Confirmed] {
        let mut world = mending(&[0, 0, 0]);
        let grant = lost_on_one(&mut world, fencing);
        world.extended_by_all(grant.lease).unwrap();

        // The node was repaired during that extension, so it does not count for the next one.
        assert!(matches!(
            world.extended_by(grant.lease, &[0, 2]),
            Err(ExtendError::NoQuorum { .. })
        ));
        world.settle();
        world.extended_by_all(grant.lease).unwrap();

        world.extended_by(grant.lease, &[0, 2]).unwrap();
    }
}

#[test]
fn repair_lost_with_its_connection_is_sent_again() {
    for restarted in [false, true] {
        let mut world = mending(&[0, 0, 0]);
        let grant = lost_on_one(&mut world, Fencing::Confirmed);
        world.extended_by(grant.lease, &[0, 1]).unwrap();
        world.cut(2);
        world.nodes[2].inbox.clear();
        if restarted {
            world.nodes[2].set_run_id("another");
        }
        world.live(ms(500));
        assert_eq!(world.ready(), 3);
        world.take_logs();
        world.extended_by_all(grant.lease).unwrap();
        assert_eq!(commands(&mut world), [1, 1, 1]);
    }
}

#[test]
fn repair_leaves_another_clients_key_alone() {
    let mut world = mending(&[0, 0, 0]);
    let grant = lost_on_one(&mut world, Fencing::Off);
    let theirs = (b"theirs".to_vec(), world.now.after(Duration::from_secs(60)));
    world.nodes[2].keys.insert(b"lock:r".to_vec(), theirs);
    world.extended_by_all(grant.lease).unwrap();
    assert_eq!(world.holders("r")[2].as_deref(), Some("theirs"));
}

/// With two repairs in flight, the second could restore the key after the extension that is meant
/// to prove that the node held it throughout.
#[test]
fn only_one_repair_per_node_is_in_flight() {
    let mut world = mending(&[0, 0, 0]);
    let grant = lost_on_one(&mut world, Fencing::Confirmed);
    world.take_logs();
    for _ in 0..2 {
        world.extended_by(grant.lease, &[0, 1]).unwrap();
    }
    world.settle();
    assert_eq!(commands(&mut world), [2, 2, 1]);
    world.nodes[2].delete_locks();
    for _ in 0..2 {
        world.extended_by_all(grant.lease).unwrap();
    }
    assert_eq!(commands(&mut world), [2, 2, 2], "after an answer, another one");
}

#[test]
fn late_node_must_join_again_after_a_repair() {
    let mut world = mending(&[0, 0, 0]);
    let grant = confirmed_by_two(&mut world);
    world.settle();
    world.nodes[2].delete_locks();
    extend_by_two_of_three(&mut world, &grant).unwrap_err();

    // The node is repaired while this extension is in flight.
    world.extend(grant.lease, TTL).unwrap();
    world.answer(2);
    world.settle();
    world.extended().unwrap();
    extend_by_two_of_three(&mut world, &grant).unwrap_err();

    world.extended_by_all(grant.lease).unwrap();
    extend_by_two_of_three(&mut world, &grant).unwrap();
}

/// Node 2 has denied the lock and answers its repair first. Node 1 stays silent.
#[test]
fn repair_does_not_hide_a_loss() {
    for is_denial_late in [false, true] {
        let mut world = mending(&[0, 0, 0]);
        let grant = lost_on_one(&mut world, Fencing::Off);
        world.nodes.iter_mut().for_each(|node| node.delete_locks());
        if is_denial_late {
            let timed_out = world.extended_by(grant.lease, &[2]);
            assert!(matches!(timed_out, Err(ExtendError::NoQuorum { .. })));
        }
        let result = world.extended_by(grant.lease, &[2, 0]);
        assert!(matches!(result, Err(ExtendError::Lost(_))), "{result:?}");
        assert!(world.engine.valid_until(grant.lease) <= world.now);
    }
}

#[test]
fn denial_is_forgotten_once_the_repaired_node_votes() {
    let mut world = mending(&[0, 0, 0]);
    let grant = lost_on_one(&mut world, Fencing::Off);
    (0..2).for_each(|_| world.extended_by_all(grant.lease).unwrap());
    world.nodes[0].delete_locks();
    world.extended_by_all(grant.lease).unwrap();
}

/// Extends the lock with timely replies from nodes 0 and 2 only.
fn extend_by_two_of_three(world: &mut World, grant: &Grant) -> Result<(), ExtendError> {
    let result = world.extended_by(grant.lease, &[0, 2]);
    world.settle();
    result
}
