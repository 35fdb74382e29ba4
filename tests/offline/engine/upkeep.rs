//! A node's budget postpones the reads and write-backs of many locks, and drops none.

use std::time::Duration;

use quorlock::internal::{engine::Event, flush_marker::LIFETIME, kind::LockKind, request::Spec};
use test_support::{
    model::{bulk, flush_marker::FlushMarker, invalidation},
    world::{World, ms, secs, spec, ttl, watched},
};

use super::{
    defence::{two_names, world},
    flushes::{asked_pause, exhaust, set_marker},
};

const FEW: usize = 300;
/// The reads of this many locks overfill a connection's write buffer.
const MANY: usize = 800;

/// Returns a world with one node, in which `count` watched locks last for an hour. Some names are
/// long, so that a few locks are [`MANY`].
fn holding(count: usize) -> World {
    let mut world = world(1);
    for number in 0..count {
        world.acquired_by(Spec { ttl: ttl(secs(3600)), ..watched(&name(number)) });
    }
    world.live(secs(1));
    assert_eq!(world.nodes[0].watched.len(), count);
    world
}

fn name(number: usize) -> String {
    let len = if number < FEW { 4 } else { 2500 };
    format!("{number:0len$}")
}

fn losses(world: &World) -> usize {
    world.events.iter().filter(|event| matches!(event, Event::Lost { .. })).count()
}

/// Lets `time` pass with one round trip in each millisecond, and calls `after` after each.
fn run(world: &mut World, time: Duration, mut after: impl FnMut(&mut World)) {
    for _ in 0..time.as_millis() {
        world.answer(0);
        after(world);
        world.pass(ms(1));
    }
}

#[test]
fn node_stays_paused_until_the_last_write_back() {
    let mut world = holding(MANY);
    world.flush(0);
    world.deliver(0);
    world.answer(0);
    let mut rounds = 0;
    while world.nodes[0].keys.len() < MANY {
        world.answer(0);
        world.pass(ms(100));
        assert!(!asked_pause(&world).is_zero(), "{} keys", world.nodes[0].keys.len());
        rounds += 1;
        assert!(rounds < 100, "{} keys", world.nodes[0].keys.len());
    }
    assert!(rounds > 5, "the first pause would have sufficed");
    world.live(secs(1));
    assert_eq!((losses(&world), asked_pause(&world)), (MANY, Duration::ZERO));
    assert_eq!(world.nodes[0].watched.len(), MANY);
}

#[test]
fn node_stays_paused_across_a_reconnect() {
    let mut world = holding(MANY);
    world.flush(0);
    run(&mut world, ms(3), |_| {});
    world.cut(0);
    world.nodes[0].watched.clear();
    let mut rounds = 0;
    while world.nodes[0].keys.len() < MANY {
        world.answer(0);
        world.pass(ms(100));
        assert!(!asked_pause(&world).is_zero(), "{} keys", world.nodes[0].keys.len());
        rounds += 1;
    }
    assert!(rounds > 5, "the first pause would have sufficed");
}

/// The marker is back, but the locks are newer than the snapshot.
#[test]
fn node_is_paused_after_it_has_loaded_a_snapshot() {
    let mut world = holding(MANY);
    world.restart(0);
    world.nodes[0].flush_marker = FlushMarker::Old;
    world.nodes[0].instead = Some(Box::new(|command| {
        let is_read = matches!(&command[0][..], b"GET" | b"GETRANGE" | b"PTTL");
        is_read.then(|| b"-LOADING Redis is loading the dataset in memory\r\n".into())
    }));
    run(&mut world, secs(4), |_| {});
    world.nodes[0].instead = None;
    run(&mut world, ms(400), |_| {});
    assert!(!asked_pause(&world).is_zero());
    assert_eq!(world.nodes[0].keys.len(), MANY);
}

/// Restarts node 0 from a snapshot in which an earlier holder has the first lock for `time`.
fn restore_earlier_holder(world: &mut World, time: Duration) {
    let key = world.nodes[0].keys.keys().next().unwrap().clone();
    world.restart(0);
    world.nodes[0].flush_marker = FlushMarker::Old;
    world.nodes[0].keys.insert(key, ("a".repeat(40).into(), world.now.after(time)));
}

#[test]
fn node_stays_paused_while_an_earlier_holders_key_blocks_a_write_back() {
    let mut world = holding(1);
    restore_earlier_holder(&mut world, secs(3));
    run(&mut world, ms(50), |_| {});
    run(&mut world, secs(3), |world| assert!(!asked_pause(world).is_zero()));
    run(&mut world, ms(300), |_| {});
    assert_ne!(world.holders(&name(0))[0].as_deref().unwrap(), "a".repeat(40));
    assert_eq!(asked_pause(&world), Duration::ZERO);
}

#[test]
fn blocked_write_back_pauses_its_node_for_one_default_ttl_at_most() {
    let mut world = holding(1);
    restore_earlier_holder(&mut world, secs(3600));
    world.live(secs(16));
    assert_eq!(asked_pause(&world), Duration::ZERO);
}

#[test]
fn pause_outlasts_a_stall_of_a_holder_with_many_locks() {
    let mut world = holding(MANY);
    world.flush(0);
    world.deliver(0);
    world.answer(0);
    while world.nodes[0].keys.len() < MANY {
        world.pass(ms(40));
        world.answer(0);
        assert!(asked_pause(&world) >= ms(400), "{:?}", asked_pause(&world));
    }
}

/// Bursts of extensions can be the only round trips that a connection measures.
#[test]
fn slow_replies_do_not_widen_the_window() {
    let mut world = holding(FEW);
    world.cut(0);
    for _ in 0..4 {
        world.live(secs(10));
        world.acquire(spec("slow"));
        world.pass(ms(30));
        world.settle();
    }
    world.flush(0);
    world.deliver(0);
    world.answer(0);
    let before = world.nodes[0].commands;
    world.answer(0);
    let commands = world.nodes[0].commands - before;
    assert!(commands < 2 * FEW, "{commands} commands at once");
}

#[test]
fn every_lock_is_watched_again_after_a_reconnect() {
    let mut world = holding(MANY);
    world.cut(0);
    world.nodes[0].watched.clear();
    run(&mut world, ms(100), |_| {});
    assert_eq!(world.nodes[0].watched.len(), MANY);
}

#[test]
fn deleted_keys_are_all_written_back_if_the_node_has_room() {
    let mut world = holding(FEW);
    let mut names = (0..FEW).map(name);
    run(&mut world, ms(25), |world| {
        names.by_ref().take(20).for_each(|name| world.delete(0, &name));
    });
    assert_eq!(world.nodes[0].keys.len(), FEW);
}

#[test]
fn deleting_one_key_of_several_does_not_slow_the_reads() {
    let mut world = world(1);
    let pair = two_names();
    world.acquired_by(Spec { kind: LockKind::MultiResource, resource: &pair, ..watched("") });
    world.live(secs(1));
    for round in 0..5 {
        world.delete(0, "r");
        run(&mut world, ms(25), |_| {});
        assert_eq!(world.nodes[0].keys.len(), 2, "round {round}");
    }
}

#[test]
fn write_backs_that_evict_other_locks_die_out() {
    const EVICTED: usize = 19;
    let mut world = holding(FEW);
    world.nodes[0].instead = Some(Box::new(|command| {
        let memory = "used_memory:100\r\nmaxmemory:100\r\nmaxmemory_policy:volatile-lru\r\n";
        (command[0] == b"INFO").then(|| bulk(memory))
    }));
    let mut oldest = (0..FEW).cycle().map(name);
    run(&mut world, secs(5), |world| {
        while world.nodes[0].keys.len() > FEW - EVICTED {
            world.delete(0, &oldest.next().unwrap());
        }
    });
    assert!((EVICTED..EVICTED + 15).contains(&losses(&world)), "{} losses", losses(&world));
}

#[test]
fn rejected_write_backs_slow_down_and_resume() {
    let mut world = holding(FEW);
    world.nodes[0].instead = Some(Box::new(|command| {
        command[0].starts_with(b"EVAL").then(|| b"-OOM command not allowed\r\n".into())
    }));
    world.flush(0);
    run(&mut world, secs(1), |_| {});
    let before = world.nodes[0].commands;
    run(&mut world, secs(1), |_| {});
    let commands = world.nodes[0].commands - before;
    assert!(commands < 50, "{commands} commands in a second");
    world.nodes[0].instead = None;
    run(&mut world, ms(400), |_| {});
    assert_eq!(world.nodes[0].keys.len(), FEW);
}

/// Returns a world whose node has evicted `count` held locks, and has no room for one.
fn exhausted(count: usize) -> World {
    let mut world = holding(count);
    exhaust(&mut world);
    (0..count).for_each(|number| world.delete(0, &name(number)));
    run(&mut world, ms(1100), |_| {});
    assert_eq!(losses(&world), count);
    world
}

#[test]
fn exhausted_node_is_polled_with_one_command() {
    let mut world = exhausted(FEW);
    let before = world.nodes[0].commands;
    run(&mut world, secs(1), |_| {});
    let commands = world.nodes[0].commands - before;
    assert!((3..=4).contains(&commands), "{commands} commands in a second");
    world.nodes[0].instead = None;
    run(&mut world, ms(350), |_| {});
    assert_eq!(world.nodes[0].keys.len(), FEW);
}

#[test]
fn holder_writes_back_as_soon_as_another_client_stores_the_marker() {
    let mut world = exhausted(FEW);
    world.nodes[0].instead = None;
    let until = world.now.after(LIFETIME);
    set_marker(&mut world, FlushMarker::Written { id: 7, until });
    run(&mut world, ms(3), |_| {});
    assert!(!asked_pause(&world).is_zero());
    run(&mut world, ms(10), |_| {});
    assert_eq!(world.nodes[0].keys.len(), FEW);
}

#[test]
fn node_that_is_still_full_after_an_exhaustion_is_not_kept_busy_or_paused() {
    let mut world = exhausted(FEW);
    world.nodes[0].instead = Some(Box::new(|command| {
        let memory = "used_memory:100\r\nmaxmemory:100\r\nmaxmemory_policy:volatile-lru\r\n";
        (command[0] == b"INFO").then(|| bulk(memory))
    }));
    let mut oldest = (0..FEW).cycle().map(name);
    let mut evict = |world: &mut World| {
        while world.nodes[0].keys.len() > FEW / 2 {
            world.delete(0, &oldest.next().unwrap());
        }
    };
    run(&mut world, secs(1), &mut evict);
    let before = world.nodes[0].commands;
    run(&mut world, secs(1), &mut evict);
    let commands = world.nodes[0].commands - before;
    assert!(commands < 50, "{commands} commands in a second");
    assert_eq!((world.nodes[0].keys.len(), asked_pause(&world)), (FEW / 2, Duration::ZERO));
}

#[test]
fn reads_slow_down_if_they_overfill_the_tracking_table() {
    let mut world = holding(FEW);
    let limit = |world: &mut World| {
        let node = &mut world.nodes[0];
        while node.watched.len() > FEW / 2 {
            let key = node.watched.pop_last().unwrap();
            node.outbox.extend(invalidation(&key));
        }
    };
    run(&mut world, secs(1), limit);
    let before = world.nodes[0].commands;
    run(&mut world, secs(1), limit);
    let commands = world.nodes[0].commands - before;
    assert!(commands < 50, "{commands} commands in a second");
    run(&mut world, secs(1), |_| {});
    assert_eq!((world.nodes[0].watched.len(), losses(&world)), (FEW, 0));
}

#[test]
fn failed_reads_are_repeated_at_the_pace_of_one_lock() {
    let mut world = holding(FEW);
    world.nodes[0].instead = Some(Box::new(|command| {
        (command[0] == b"GETRANGE").then(|| b"-TRYAGAIN the slot is moving\r\n".into())
    }));
    world.cut(0);
    run(&mut world, secs(2), |_| {});
    let before = world.nodes[0].commands;
    run(&mut world, secs(1), |_| {});
    let commands = world.nodes[0].commands - before;
    assert!(commands < 20, "{commands} commands in a second");
    world.nodes[0].instead = None;
    world.nodes[0].delete_locks();
    run(&mut world, secs(1), |_| {});
    assert_eq!((world.nodes[0].keys.len(), losses(&world)), (FEW, FEW));
}
