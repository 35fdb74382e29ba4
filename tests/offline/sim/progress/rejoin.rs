//! A scene in which the holders of both permits use different quorums.
//!
//! Two nodes then have room for a waiter and grant its offer, but its confirmation fails. The
//! waiter has to join again. The other scenes repair their permits before that can happen.

use quorlock::internal::kind::LockKind;

use super::{
    plan::{Fault, Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

const RELEASE: u64 = 4 * SECOND;
const HOLD: u64 = 100 * MS;

/// On each node, four handshakes test 20 scripts. In each of 12 periods of 0.3 s, two waiters may
/// then offer, confirm, release and join.
const CALLS_MAX: u64 = 3 * (4 * 20 + 12 * 2 * 4);

/// Runs the scene, and returns the name of the check that fails.
pub fn run() -> Result<(), String> {
    let mut world = World::with_plan(plan(), Random(0), false);
    world.run().map_err(|violation| format!("{:?}", violation.check))?;
    let (first, second) = (world.callers[2].rested_at, world.callers[3].rested_at);
    let calls = world.oracle.script_calls;
    if second < first {
        Err("Overtaking".into())
    } else if first > RELEASE + HOLD + 20 * world.plan.round_trip() {
        Err(format!("Idle, until {} ms", (first - HOLD) / MS))
    } else if calls > CALLS_MAX {
        Err(format!("{calls} script calls"))
    } else {
        Ok(())
    }
}

fn plan() -> Plan {
    // A `LocalLocker` repairs nothing, so each holder lacks the node that was full at its start.
    let host = |p| Host { is_local: p < 2, ..Host::at(vec![MS; 3]) };
    let caller = |process, start, hold| Habit {
        process,
        lock: Lock::on(LockKind::Permit, 0),
        patience: Patience::Patient,
        start,
        hold,
        pause: 0,
        rounds: Some(1),
    };
    Plan {
        nodes: vec![Service::Complete; 3],
        processes: (0..4).map(host).collect(),
        callers: vec![
            caller(0, 100 * MS, RELEASE - 100 * MS),
            caller(1, 300 * MS, 2 * RELEASE),
            caller(2, SECOND, HOLD),
            caller(3, RELEASE - 100 * MS, HOLD),
        ],
        faults: vec![
            (0, Fault::Fill(2)),
            (200 * MS, Fault::Drain(2)),
            (200 * MS, Fault::Fill(0)),
            (400 * MS, Fault::Drain(0)),
        ],
        ttl: 30 * SECOND,
        permits: 2,
        has_queue: true,
        ..Plan::default()
    }
}

#[test]
fn unadmitted_waiter_keeps_its_turn_and_does_not_spin() {
    assert_eq!(run(), Ok(()));
}
