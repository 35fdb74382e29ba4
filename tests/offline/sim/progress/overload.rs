//! Scenes in which requests arrive faster than a lock can change hands, so that most time out.
//!
//! The first waiter is then always about to give up. The idle check cannot see the effect, because
//! no request waits for long.

use quorlock::internal::kind::LockKind::{AnySlot, Exclusive, MultiResource};

use super::{
    plan::{Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

const CALLERS: u64 = 120;
/// The time between two arrivals, which is less than a round trip.
const GAP: u64 = 2 * MS;
const HOLD: u64 = 10 * MS;
const TIMEOUT: u64 = 100 * MS;

/// Returns a plan in which each caller has its own locker, and asks for `lock` once.
fn plan(lock: Lock, service: Service, delays: &[u64]) -> Plan {
    let caller = |c: u64| Habit {
        process: c as usize,
        lock,
        patience: Patience::Once { timeout: TIMEOUT },
        start: c * GAP,
        hold: HOLD,
        pause: 0,
        rounds: Some(1),
    };
    Plan {
        nodes: vec![service; delays.len()],
        processes: vec![Host::at(delays.to_vec()); CALLERS as usize],
        callers: (0..CALLERS).map(caller).collect(),
        ttl: 30 * SECOND,
        has_queue: true,
        ..Plan::default()
    }
}

/// Runs the scenes for an exclusive lock, and returns what fails.
pub fn run() -> Result<(), String> {
    keeps_moving(Lock::on(Exclusive, 0), 1, Service::Complete)?;
    match (script_calls(11)? - script_calls(1)?) / 10 {
        3 => Ok(()),
        count => Err(format!("{count} scripts for a timeout")),
    }
}

/// Returns the script calls of a scene in which a caller times out `timeouts` times, behind a
/// holder and a waiter.
fn script_calls(timeouts: u32) -> Result<u64, String> {
    let mut plan = plan(Lock::on(Exclusive, 0), Service::Complete, &[MS / 10]);
    plan.callers.truncate(3);
    plan.callers[0].hold = 3 * SECOND;
    plan.callers[1].patience = Patience::Patient;
    plan.callers[2].rounds = Some(timeouts);
    let mut world = World::with_plan(plan, Random(0), false);
    world.run().map_err(|violation| format!("{:?}", violation.check))?;
    Ok(world.oracle.script_calls)
}

/// Checks that each of the `places` of `lock` keeps changing hands, and that every timeout is
/// reported as contention.
fn keeps_moving(lock: Lock, places: u64, service: Service) -> Result<(), String> {
    for delays in [&[2 * MS][..], &[2 * MS; 3], &[MS, 2 * MS, 3 * MS]] {
        let mut world = World::with_plan(plan(lock, service, delays), Random(0), false);
        let grants = world.run().map_err(|violation| violation.to_string())?;
        // A turn takes a round trip for the release and the call, and one for the claim. A third
        // allows for a waiter that gives up meanwhile.
        let turn = HOLD + 3 * world.plan.round_trip();
        let least = places * (CALLERS * GAP + TIMEOUT) / turn;
        if grants < least {
            return Err(format!("{grants} grants instead of {least}, with delays {delays:?}"));
        }
        if world.oracle.outages > 0 {
            return Err(format!("{} outages, with delays {delays:?}", world.oracle.outages));
        }
    }
    Ok(())
}

#[track_caller]
fn assert_keeps_moving(lock: Lock, places: u64, service: Service) {
    assert_eq!(keeps_moving(lock, places, service), Ok(()));
}

#[test]
fn exclusive_lock_keeps_moving_and_a_timeout_costs_three_scripts() {
    assert_eq!(run(), Ok(()));
}

#[test]
fn lock_without_channels_keeps_moving() {
    assert_keeps_moving(Lock::on(Exclusive, 0), 1, Service::NoChannels);
}

#[test]
fn lock_without_notifications_keeps_moving() {
    assert_keeps_moving(Lock::on(Exclusive, 0), 1, Service::Resp2);
}

#[test]
fn multi_resource_lock_keeps_moving() {
    assert_keeps_moving(Lock::over(MultiResource, 0..2), 1, Service::Complete);
}

#[test]
fn slots_keep_moving() {
    assert_keeps_moving(Lock::over(AnySlot, 0..2), 2, Service::Complete);
}
