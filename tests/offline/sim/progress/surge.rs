//! Scenes in which requests for several locks arrive faster than one node can queue them.
//!
//! Unlike in the other scenes, a script takes time here. Work that is wasted on timeouts therefore
//! delays the releases.

use quorlock::internal::kind::LockKind::Exclusive;

use super::{
    plan::{Fault, Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

const LOCKERS: u64 = 10;
const LOCKS: u64 = 16;
const HOLD: u64 = 40 * MS;
const TIMEOUT: u64 = 200 * MS;
/// The arrivals start when the lockers have connected.
const START: u64 = 300 * MS;
const LENGTH: u64 = 3 * SECOND;
/// The grants of locks that change hands in no time.
const CAPACITY: u64 = LOCKS * LENGTH / HOLD;
/// The demand is four times the capacity.
const REQUESTS: u64 = 4 * CAPACITY;
/// The node can run 1,667 scripts a second: four for each grant, or one for each request.
const SCRIPT_TIME: u64 = 600_000;
/// The timeout in the scenes with two requests for each lock, and when their holders release.
const LONG_TIMEOUT: u64 = 2 * SECOND;
const RELEASE: u64 = START + LONG_TIMEOUT + 300 * MS;

/// Runs all scenes, and returns what fails.
pub fn run() -> Result<(), String> {
    run_surge()?;
    run_lasting_lag()?;
    run_bystanders()?;
    run_outlived_wait()?;
    run_short_backlog()
}

/// Throttled requests must notice that their locks have become free, although no reply is timely.
fn run_lasting_lag() -> Result<(), String> {
    let callers = (0..LOCKS).flat_map(second_request_in_time).collect();
    expect_grants(Plan { callers, ..lagging_plan(2) }, 2 * LOCKS)
}

/// With a small delay, a timeout on one lock must not keep the requests for others out of line.
fn run_bystanders() -> Result<(), String> {
    let mut callers = vec![holder(0), long_request(0, START)];
    for key in 1..LOCKS {
        let start = START + LONG_TIMEOUT + 20 * MS;
        callers.extend([holder(key), long_request(key, start), latecomer(key)]);
    }
    expect_grants(Plan { callers, ..lagging_plan(3) }, 3 * LOCKS - 2)
}

/// A request must join once it has waited longer than the one that has timed out before it.
fn run_outlived_wait() -> Result<(), String> {
    let given_up = RELEASE - 700 * MS;
    let mut callers = vec![once(1, 0, 0)];
    for key in 1..LOCKS {
        let impatient = once(1, key, given_up - TIMEOUT);
        callers.extend([holder(key), impatient, long_request(key, given_up + MS), latecomer(key)]);
    }
    expect_grants(Plan { callers, ..lagging_plan(3) }, 3 * LOCKS - 2)
}

/// Requests that a short backlog has throttled must join when it is gone. Later waiters would
/// otherwise get their locks, which are never free.
fn run_short_backlog() -> Result<(), String> {
    let mut callers: Vec<_> = (0..LOCKS).flat_map(second_request_in_time).collect();
    callers.extend((0..LOCKS).map(latecomer));
    expect_grants(Plan { callers, ..plan(3) }, 3 * LOCKS)
}

/// Returns a holder of the lock `key`, and a caller whose first request times out. The holder
/// releases the lock early in the second request.
fn second_request_in_time(key: u64) -> [Habit; 2] {
    [holder(key), Habit { rounds: Some(2), ..long_request(key, START) }]
}

fn holder(key: u64) -> Habit {
    Habit { hold: RELEASE, ..once(0, key, key * 5 * MS) }
}

fn long_request(key: u64, start: u64) -> Habit {
    let patience = Patience::Once { timeout: LONG_TIMEOUT };
    Habit { patience, ..once(1, key, start + key * MS / 4) }
}

/// Returns a waiter that arrives just before the release. Whoever it overtakes times out.
fn latecomer(key: u64) -> Habit {
    let start = RELEASE - 100 * MS + key * 5 * MS;
    Habit { patience: Patience::Patient, hold: LONG_TIMEOUT, ..once(2, key, start) }
}

fn expect_grants(plan: Plan, expected: u64) -> Result<(), String> {
    let mut world = World::with_plan(plan, Random(0), false);
    let grants = world.run().map_err(|violation| format!("{:?}", violation.check))?;
    if grants < expected { Err(format!("{grants} of {expected} grants")) } else { Ok(()) }
}

fn run_surge() -> Result<(), String> {
    let mut world =
        World::with_plan(Plan { callers: arrivals(), ..plan(LOCKERS) }, Random(0), false);
    let grants = world.run().map_err(|violation| format!("{:?}", violation.check))?;
    let outages = world.oracle.outages;
    println!("{grants} of {CAPACITY} grants, {outages} outages in {REQUESTS} requests");
    if grants < CAPACITY * 3 / 4 {
        Err(format!("{grants} of {CAPACITY} grants in a surge"))
    } else if outages > REQUESTS / 10 {
        // The first timeout's worth of requests arrives before any waiter has given up.
        Err(format!("{outages} outages in a surge"))
    } else {
        Ok(())
    }
}

/// Returns a caller in `process` that asks once for the lock `key`.
fn once(process: u64, key: u64, start: u64) -> Habit {
    Habit {
        process: process as usize,
        lock: Lock::on(Exclusive, key as usize),
        patience: Patience::Once { timeout: TIMEOUT },
        start,
        hold: HOLD,
        pause: 0,
        rounds: Some(1),
    }
}

fn arrivals() -> Vec<Habit> {
    let mut random = Random(0);
    let mut callers: Vec<_> = (0..LOCKERS).map(|p| once(p, p, p * 20 * MS)).collect();
    for _ in 0..REQUESTS {
        let start = START + random.below(LENGTH);
        callers.push(once(random.below(LOCKERS), random.below(LOCKS), start));
    }
    callers
}

fn plan(lockers: u64) -> Plan {
    Plan {
        nodes: vec![Service::Complete],
        processes: vec![Host::at(vec![MS / 10]); lockers as usize],
        ttl: 30 * SECOND,
        has_queue: true,
        script_time: SCRIPT_TIME,
        ..Plan::default()
    }
}

fn lagging_plan(lockers: u64) -> Plan {
    // The lag begins when the waiters have measured the shorter route.
    let faults = vec![(2 * START, Fault::Lag { delay: 3 * MS, jitter: 0 })];
    Plan { faults, script_time: 0, ..plan(lockers) }
}

#[test]
fn surge_does_not_stop_the_grants() {
    assert_eq!(run_surge(), Ok(()));
}

#[test]
fn throttled_requests_get_the_locks_that_become_free() {
    assert_eq!(run_lasting_lag(), Ok(()));
}

#[test]
fn throttled_requests_join_when_a_short_backlog_is_gone() {
    assert_eq!(run_short_backlog(), Ok(()));
}

#[test]
fn timeout_does_not_throttle_the_requests_for_other_locks() {
    assert_eq!(run_bystanders(), Ok(()));
}

#[test]
fn throttled_request_joins_when_it_has_outlived_the_timeout() {
    assert_eq!(run_outlived_wait(), Ok(()));
}
