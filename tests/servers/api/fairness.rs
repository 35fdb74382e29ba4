//! Fairness between two lockers that release a lock and reacquire it immediately.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
};

use quorlock::testing::Servers;
use test_support::{
    features::{TRACKING, lacks},
    occupancy::Occupancy,
    patient_shared, secs,
};

/// The exact shares depend on the machine. The engine tests check precise numbers.
#[test]
fn two_lockers_that_reacquire_immediately_both_get_a_share() {
    assert_shares(5, 1);
    // With several callers, a locker also hands the lock from one to the next.
    assert_shares(3, 3);
}

fn assert_shares(nodes: usize, callers: usize) {
    const LOCKS: usize = 1000;
    let servers = Servers::start(nodes).unwrap();
    // Without notifications, a waiter cannot detect that it keeps losing the race.
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let lockers = [(); 2].map(|()| patient_shared(servers.tcp_urls()));
    let (all, got) = (AtomicUsize::new(0), [const { AtomicUsize::new(0) }; 2]);
    let occupancy = Occupancy::default();
    thread::scope(|scope| {
        for (locker, got) in lockers.iter().zip(&got).cycle().take(2 * callers) {
            scope.spawn(|| {
                while all.fetch_add(1, SeqCst) < LOCKS {
                    let guard = locker.lock("r").timeout(secs(60)).acquire().unwrap();
                    occupancy.hold();
                    got.fetch_add(1, SeqCst);
                    drop(guard);
                }
            });
        }
    });
    let got = got.map(AtomicUsize::into_inner);
    assert!(got.iter().all(|got| *got > LOCKS / 5), "{callers} callers each: {got:?}");
}
