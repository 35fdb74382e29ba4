//! A service that holds kept-alive locks of staggered ages, so that one is always about to be
//! extended.

use std::{thread, time::Duration};

use quorlock::KeepAlive;
use test_support::{eventually, is_ready, ms, secs};

use super::builder;
use crate::recipes::drill::{Cost, Routine, TTL, cell::Cell};

const LOCKS: u32 = 10;

const DEFAULT_TTL: Duration = secs(10);

/// The pause that the default TTL tolerates on every type of node, less the time to reconnect.
const PAUSE_MAX: Duration = ms(2900);

pub(super) fn run(mut cell: Cell) {
    let is_pause = cell.routine == Routine::WritePause;
    if !is_pause && cell.cost != Cost::Nothing {
        return cell.await_routine();
    }
    let ttl = if is_pause { DEFAULT_TTL } else { TTL };
    let locker =
        builder(&cell).ttl(ttl).keep_alive(KeepAlive::default()).connect().expect("a locker");
    eventually("all nodes are connected", || is_ready(&locker));
    let mut guards = Vec::new();
    for index in 0..LOCKS {
        guards.push(locker.lock(format!("{{orders}}/held/{index}")).acquire().expect("a lock"));
        thread::sleep(ttl / 3 / LOCKS);
    }
    if is_pause {
        // The start of the other cells keeps the machine busy, which would lengthen the pause.
        thread::sleep(ttl);
    }

    cell.await_routine();
    thread::sleep(ttl);
    let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
    if is_pause && lost > 0 && cell.duration > PAUSE_MAX {
        return println!("skipped: {}: the pause took {:.1?}", cell.name, cell.duration);
    }
    let reasons: Vec<_> = guards.iter().map(|guard| guard.lost_signal().reason()).collect();
    assert_eq!(lost, 0, "locks were lost in a routine of {:.1?}: {reasons:?}", cell.duration);
}
