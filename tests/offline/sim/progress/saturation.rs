//! One fault-free scene for each lock kind, in which hundreds of callers want the same lock.
//!
//! The idle check restarts its clock at every grant, so it cannot see a queue that drains slowly.
//! These scenes bound each whole wait, and the nodes' work for each grant.

use quorlock::internal::kind::LockKind::{AnySlot, Exclusive, MultiResource, Permit, Shared};

use super::{
    plan::{Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

const LOCKERS: u64 = 6;
const CALLERS: u64 = 240;
const NODES: usize = 3;
const HOLD: u64 = 20 * MS;
const HAND_OVERS: u32 = 7;
/// The time for which a writer blocks the lock at first, so that all callers have to wait.
const WRITE: u64 = 200 * MS;

/// Returns a plan in which each caller takes `lock` twice. Each locker is near one node.
fn plan(lock: Lock, places: u64) -> Plan {
    let host = |p: usize| {
        Host::at((0..NODES).map(|n| if n == p % NODES { MS / 10 } else { MS }).collect())
    };
    let caller = |c: u64| Habit {
        process: (c % LOCKERS) as usize,
        lock,
        patience: Patience::Patient,
        start: 20 * MS + c * MS / 10,
        hold: HOLD,
        pause: 0,
        rounds: Some(2),
    };
    let (process, lock) = (LOCKERS as usize, Lock { kind: MultiResource, ..lock });
    let writer = Habit { process, lock, start: 0, hold: WRITE, rounds: Some(1), ..caller(0) };
    Plan {
        nodes: vec![Service::Complete; NODES],
        processes: (0..=process).map(host).collect(),
        callers: (0..CALLERS).map(caller).chain([writer]).collect(),
        ttl: 30 * SECOND,
        permits: places as u32,
        hand_overs: HAND_OVERS,
        has_queue: true,
        ..Plan::default()
    }
}

/// Asserts that `lock`, which has room for `places` holders, serves its callers nearly as an ideal
/// queue would, and that a grant costs each node at most `calls_max` script calls.
fn assert_drains(lock: Lock, places: u64, calls_max: f64) {
    let mut world = World::with_plan(plan(lock, places), Random(0), false);
    let grants = world.run().unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(grants, 2 * CALLERS + 1);
    // An ideal queue serves every other caller once. Each place can also be in a streak of handoffs.
    let turns = CALLERS.div_ceil(places) + u64::from(HAND_OVERS) * LOCKERS.div_ceil(places);
    let wait_max = WRITE + turns * (HOLD + world.plan.round_trip());
    let wait = world.oracle.longest_wait;
    let calls = world.oracle.script_calls as f64 / NODES as f64 / grants as f64;
    println!("{} ms of {} ms, {calls:.2} script calls", wait / MS, wait_max / MS);
    assert!(wait <= wait_max && calls <= calls_max);
}

#[test]
fn exclusive_lock_drains() {
    assert_drains(Lock::on(Exclusive, 0), 1, 1.0);
}

/// Each of the three keys has its own queue.
#[test]
fn multi_resource_lock_drains() {
    assert_drains(Lock::over(MultiResource, 0..3), 1, 3.0);
}

#[test]
fn read_lock_drains() {
    assert_drains(Lock::on(Shared, 0), CALLERS, 0.5);
}

/// A handoff costs calls only if the locker's entry is first in a queue, or a reply is outstanding.
#[test]
fn semaphore_drains() {
    assert_drains(Lock::on(Permit, 0), 10, 4.5);
}

#[test]
fn slots_drain() {
    assert_drains(Lock::over(AnySlot, 0..10), 10, 8.5);
}

/// No handoff helps here, and a waiter that joined the queue of each slot would make 31 calls.
#[test]
fn slots_drain_with_a_locker_for_each_caller() {
    let mut plan = plan(Lock::over(AnySlot, 0..16), 16);
    plan.callers.drain(..CALLERS as usize - 60);
    plan.processes = vec![Host::at(vec![MS / 10; NODES]); 61];
    for (process, caller) in plan.callers.iter_mut().enumerate() {
        let is_writer = caller.lock.kind != AnySlot;
        *caller = Habit { process, rounds: Some(if is_writer { 1 } else { 10 }), ..*caller };
    }
    let mut world = World::with_plan(plan, Random(0), false);
    let grants = world.run().unwrap_or_else(|violation| panic!("{violation}"));
    let calls = world.oracle.script_calls as f64 / NODES as f64 / grants as f64;
    assert!(grants == 601 && calls <= 9.0, "{grants} grants, {calls:.2} script calls");
}
