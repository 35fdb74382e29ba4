//! A scene in which a locker's placeholder reaches the front before an earlier waiter of another
//! locker. The other scenes allow for one such overtake.

use quorlock::internal::kind::LockKind;

use super::{
    plan::{Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

/// The callers whose order matters.
const RIVAL: usize = 3;
const HEIR: usize = 5;

/// Runs the scene, and returns the name of the check that fails.
pub fn run() -> Result<(), String> {
    run_with(20 * MS)?;
    // The placeholder's turn now comes before its locker can replace it.
    run_with(0)
}

/// Runs the scene with this `hold` of the waiter that is ahead of the placeholder.
fn run_with(hold: u64) -> Result<(), String> {
    let mut world = World::with_plan(plan(hold), Random(0), false);
    world.run().map_err(|violation| format!("{:?}", violation.check))?;
    let is_in_order = world.callers[RIVAL].rested_at < world.callers[HEIR].rested_at;
    if is_in_order { Ok(()) } else { Err("Overtaking".into()) }
}

/// Process 0 hands the only permit to its callers 2 and 4. The entry of caller 2 passes to the
/// heir.
fn plan(hold: u64) -> Plan {
    let caller = |process, start, hold| Habit {
        process,
        lock: Lock::on(LockKind::Permit, 0),
        patience: Patience::Patient,
        start: start * MS,
        hold,
        pause: 0,
        rounds: Some(1),
    };
    Plan {
        nodes: vec![Service::Complete],
        processes: [2 * MS, MS / 10, MS / 10].map(|delay| Host::at(vec![delay])).into(),
        callers: vec![
            caller(0, 0, 200 * MS),
            caller(1, 50, hold),
            caller(0, 80, 20 * MS),
            caller(2, 130, 20 * MS),
            caller(0, 160, 20 * MS),
            caller(0, 170, 20 * MS),
        ],
        ttl: 30 * SECOND,
        permits: 1,
        hand_overs: 2,
        has_queue: true,
        ..Plan::default()
    }
}

#[test]
fn placeholder_never_gets_the_lock() {
    assert_eq!(run(), Ok(()));
}
