//! A scene in which the holders of all permits use different quorums.
//!
//! A quorum then has room for a waiter and grants its offer, but its confirmation fails. The
//! waiter has to join again. The other scenes repair their permits before that can happen.

use quorlock::internal::kind::LockKind;

use super::{
    plan::{Fault, Habit, Host, Lock, MS, Patience, Plan, SECOND, Service},
    world::World,
};
use crate::sim::random::Random;

const RELEASE: u64 = 4 * SECOND;
const HOLD: u64 = 100 * MS;

/// Runs the scene, and returns the name of the check that fails.
pub fn run() -> Result<(), String> {
    run_with(2)?;
    // With a third holder, no node is empty when a permit becomes free.
    run_with(3)
}

fn run_with(permits: u32) -> Result<(), String> {
    let mut world = World::with_plan(plan(permits), Random(0), false);
    // On each node, each handshake tests 20 scripts. In each of 12 periods of 0.3 s, two waiters
    // may then offer, confirm, release and join.
    let calls_max = 3 * (world.plan.processes.len() as u64 * 20 + 12 * 2 * 4);
    world.run().map_err(|violation| format!("{:?}", violation.check))?;
    let (first, second) = (world.callers[2].rested_at, world.callers[3].rested_at);
    let calls = world.oracle.script_calls;
    if second < first {
        Err("Overtaking".into())
    } else if first > RELEASE + HOLD + 20 * world.plan.round_trip() {
        Err(format!("Idle, until {} ms", (first - HOLD) / MS))
    } else if calls > calls_max {
        Err(format!("{calls} script calls"))
    } else {
        Ok(())
    }
}

fn plan(permits: u32) -> Plan {
    // A `LocalLocker` repairs nothing, so each holder lacks the node that was full at its start.
    let host = |p| Host { is_local: p != 2 && p != 3, ..Host::at(vec![MS; 3]) };
    let caller = |process, start, hold| Habit {
        process,
        lock: Lock::on(LockKind::Permit, 0),
        patience: Patience::Patient,
        start,
        hold,
        pause: 0,
        rounds: Some(1),
    };
    let mut callers = vec![
        caller(0, 100 * MS, RELEASE - 100 * MS),
        caller(1, 300 * MS, 2 * RELEASE),
        caller(2, SECOND, HOLD),
        caller(3, RELEASE - 100 * MS, HOLD),
    ];
    if permits == 3 {
        callers.push(caller(4, 500 * MS, 2 * RELEASE));
    }
    Plan {
        nodes: vec![Service::Complete; 3],
        processes: (0..callers.len()).map(host).collect(),
        callers,
        faults: vec![
            (0, Fault::Fill(2)),
            (200 * MS, Fault::Drain(2)),
            (200 * MS, Fault::Fill(0)),
            (400 * MS, Fault::Drain(0)),
            (400 * MS, Fault::Fill(1)),
            (600 * MS, Fault::Drain(1)),
        ],
        ttl: 30 * SECOND,
        permits,
        has_queue: true,
        ..Plan::default()
    }
}

#[test]
fn unadmitted_waiter_keeps_its_turn_and_does_not_spin() {
    assert_eq!(run(), Ok(()));
}
