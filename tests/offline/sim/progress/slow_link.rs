//! A scene in which a slow link makes the attempts of a request for two keys time out, so that it
//! polls. Its reservation ends during the pause after a late poll, which must not cost another one.

use quorlock::internal::kind::LockKind::{Exclusive, MultiResource};

use super::{
    plan::{Fault, Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

/// Runs the scene, and returns the name of the check that fails.
pub fn run() -> Result<(), String> {
    // The link recovers at each point of the waiter's cycle of attempts and pauses.
    for end in (1500..3500).step_by(20) {
        let mut world = World::with_plan(plan(end * MS), Random(end), false);
        world.run().map_err(|violation| format!("{:?}", violation.check))?;
    }
    Ok(())
}

fn plan(end: u64) -> Plan {
    let once = |process, lock, start, hold| Habit {
        process,
        lock,
        patience: Patience::Patient,
        start,
        hold,
        pause: 0,
        rounds: Some(1),
    };
    let host = Host { is_adaptive: false, is_eager: true, ..Host::at(vec![MS / 10]) };
    Plan {
        nodes: vec![Service::Complete],
        processes: vec![host; 2],
        callers: vec![
            // This request connects the waiter's locker while the link is fast.
            once(0, Lock::on(Exclusive, 2), 0, MS),
            once(1, Lock::on(Exclusive, 0), 0, 900 * MS),
            once(0, Lock::over(MultiResource, 0..2), 800 * MS, MS),
        ],
        faults: vec![
            (700 * MS, Fault::SlowLink { node: 0, delay: 280 * MS }),
            (end, Fault::Recover(0)),
        ],
        ttl: 30 * SECOND,
        has_queue: true,
        answers_time: true,
        ..Plan::default()
    }
}

#[test]
fn polling_waiter_takes_a_free_lock_after_one_pause() {
    assert_eq!(run(), Ok(()));
}
