//! A scene in which releases fall in step with a loop of short timeouts, and so into the round trip
//! in which that loop has no entry. A patient reader of the same locker must still get its turn.

use quorlock::internal::kind::LockKind::{Exclusive, Shared};

use super::{
    plan::{Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

/// Runs the scene, and returns the name of the check that fails.
pub fn run() -> Result<(), String> {
    // The holds span more than one request of the loop, so some last a whole number of requests.
    for hold in (500..800).step_by(4) {
        let mut world = World::with_plan(plan(hold * MS), Random(0), false);
        world.run().map_err(|violation| format!("{:?}", violation.check))?;
    }
    Ok(())
}

/// Two nearby writers take the lock in turn, each just after the other has released it.
fn plan(hold: u64) -> Plan {
    let writer = |process, start| Habit {
        process,
        lock: Lock::on(Exclusive, 0),
        patience: Patience::Patient,
        start,
        hold,
        pause: hold + 2 * MS,
        rounds: Some(8),
    };
    let reader = |patience, start| Habit {
        process: 2,
        lock: Lock::on(Shared, 0),
        patience,
        start,
        hold: MS,
        pause: 0,
        rounds: Some(1),
    };
    Plan {
        nodes: vec![Service::Complete],
        processes: [MS / 10, MS / 10, 30 * MS].map(|delay| Host::at(vec![delay])).into(),
        callers: vec![
            writer(0, 0),
            writer(1, hold + MS),
            reader(Patience::Impatient { timeout: 250 * MS, gap: 0 }, 97 * MS),
            reader(Patience::Patient, 280 * MS),
        ],
        ttl: 30 * SECOND,
        has_queue: true,
        ..Plan::default()
    }
}

#[test]
fn patient_reader_gets_its_turn_beside_a_loop_of_timeouts() {
    assert_eq!(run(), Ok(()));
}
