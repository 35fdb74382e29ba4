//! Scenes in which requests for several locks arrive faster than one node can queue them.
//!
//! Unlike in the other scenes, a script takes time here. Work that is wasted on timeouts therefore
//! delays the releases.

use quorlock::internal::kind::LockKind::Exclusive;

use super::{
    plan::{Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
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

/// Runs both scenes, and returns what fails.
pub fn run() -> Result<(), String> {
    run_surge().and_then(|()| run_aftermath())
}

/// Requests that a short backlog has throttled must get their locks, which are soon free.
///
/// The oracle counts a lock as free when its holder sends the release, and allows nothing for a
/// node's backlog. With slower scripts, the releases alone would exceed its bound.
fn run_aftermath() -> Result<(), String> {
    let mut callers = vec![Habit { hold: SECOND, ..once(0, 0, 0) }, once(1, 0, 100 * MS)];
    for key in 1..LOCKS {
        callers.push(Habit { hold: 150 * MS, ..once(0, key, 300 * MS) });
        let patience = Patience::Once { timeout: 600 * MS };
        callers.push(Habit { patience, ..once(1, key, (350 + 3 * key) * MS) });
    }
    let expected = callers.len() as u64 - 1;
    let plan = Plan { callers, script_time: 2 * MS, ..plan(2) };
    let mut world = World::with_plan(plan, Random(0), false);
    let grants = world.run().map_err(|violation| format!("{:?}", violation.check))?;
    if grants < expected { Err(format!("{grants} of {expected} free locks")) } else { Ok(()) }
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

#[test]
fn surge_does_not_stop_the_grants() {
    assert_eq!(run_surge(), Ok(()));
}

#[test]
fn throttled_requests_get_the_locks_that_become_free() {
    assert_eq!(run_aftermath(), Ok(()));
}
