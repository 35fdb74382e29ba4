//! A connected service that takes short locks all the time, and occasionally one for a day.

use std::{
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use quorlock::{AcquireError, Locker, NodeError};
use test_support::{eventually, is_ready, ms, secs};

use super::builder;
use crate::recipes::drill::{
    Cost,
    cell::{Cell, spawn},
};

/// The pause between requests, which keeps the drill's CPU time low.
const INTERVAL: Duration = ms(250);

pub(super) fn run(mut cell: Cell) {
    let (locker, cost) = (builder(&cell).connect().expect("a locker"), cell.cost);
    eventually("all nodes are connected", || is_ready(&locker));
    drop(locker.lock("{orders}/first").acquire().expect("a lock before the routine"));
    assert!(try_long_lock(&locker, "{orders}/export"), "the nodes do not answer");

    thread::scope(|scope| {
        // Dropping the sender stops the caller, also in a panic.
        let (_running, stop) = channel::<()>();
        let locker = &locker;
        spawn(scope, format!("{}: caller", cell.name), move || {
            while stop.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                serve(locker, cost);
            }
        });
        cell.await_routine();
        // Counting from the reconnect makes the check independent of the machine's speed.
        eventually("the nodes answer", || {
            thread::sleep(INTERVAL);
            try_long_lock(locker, "{orders}/import")
        });
        thread::sleep(cell.quarantine);
        let guard = locker.lock("{orders}/last").try_acquire();
        guard.expect("a short lock after one quarantine").release().expect("a release");
    });
}

/// Takes and releases a short lock. Waits for it only if the routine may cost a quarantine.
fn serve(locker: &Locker, cost: Cost) {
    let request = locker.lock("{orders}/42");
    let guard = match cost {
        Cost::Quarantine => request.acquire().expect("a lock within the recommended timeout"),
        Cost::Nothing | Cost::HeldLocks => request.try_acquire().expect("a lock at once"),
    };
    if let Err(error) = guard.release() {
        assert_ne!(cost, Cost::Nothing, "{error}");
    }
}

/// Tries a lock with a TTL of one day. Returns `true` if it was granted or met a quarantine.
fn try_long_lock(locker: &Locker, resource: &str) -> bool {
    match locker.lock(resource).ttl(secs(86_400)).try_acquire() {
        Ok(_guard) => true,
        Err(AcquireError::NoQuorum(attempt)) => {
            let mut errors = attempt.votes().filter_map(|(_, vote)| vote.error());
            errors.all(|error| matches!(error, NodeError::Restarted { .. }))
        }
        Err(error) => panic!("{error}"),
    }
}
