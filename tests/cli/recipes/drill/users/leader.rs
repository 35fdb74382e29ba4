//! A leader and its standby, which stay connected.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::Leader;
use test_support::{eventually, is_ready, ms};

use super::{LEADER_KEY, TIMEOUT, builder};
use crate::recipes::drill::{Cost, Routine, cell::Cell};

/// The pause between checks. A missing quarantine would let two terms overlap for much longer.
const INTERVAL: Duration = ms(100);

pub(super) fn run(mut cell: Cell) {
    let lockers = [(); 2].map(|()| builder(&cell).connect().expect("a locker"));
    eventually("all nodes are connected", || lockers.iter().all(is_ready));
    let leader = lockers[0].lock(LEADER_KEY).campaign().expect("a candidate");
    let first = leader.elected(TIMEOUT).expect("a leader before the routine");
    let standby = lockers[1].lock(LEADER_KEY).campaign().expect("a candidate");

    // A flush breaks assumption A2 of the guarantees.
    let may_overlap = cell.routine == Routine::Flush;
    let check = || assert!(may_overlap || !both_lead(&leader, &standby), "two leaders");
    cell.repeat_during_routine(INTERVAL, check);
    let ended = Instant::now();
    eventually("a leader after the quarantine", || {
        thread::sleep(INTERVAL);
        check();
        ended.elapsed() > cell.quarantine && leader.is_leader() != standby.is_leader()
    });

    if cell.cost == Cost::Nothing {
        assert_eq!(first.lost_signal().reason(), None, "the first term has ended");
        // After a scale-out, this client has another node list or slot map than the leader had.
        let newcomer = builder(&cell).connect().expect("a locker");
        let error = newcomer.lock(LEADER_KEY).try_acquire().expect_err("the leader has the lock");
        assert!(error.is_contended(), "{error}");
    }

    let (leader, standby) = if leader.is_leader() { (leader, standby) } else { (standby, leader) };
    let term = first;
    let first = term.fencing_token();
    // The term would keep the lock after its leader has gone.
    drop(term);
    let current = leader.term().expect("a lasting term").fencing_token();
    drop(leader);
    let next = standby.elected(TIMEOUT).expect("the standby takes over").fencing_token();
    assert!(first <= current && current < next, "fencing tokens: {first}, {current}, {next}");
}

/// Returns `true` if `other` leads within a term of `one`.
fn both_lead(one: &Leader, other: &Leader) -> bool {
    let Some(term) = one.term() else { return false };
    other.is_leader() && !term.lost_signal().is_lost()
}
