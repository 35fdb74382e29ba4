//! `quorlock::testing::Cluster`: nodes without servers, and what becomes of locks there.

use std::{thread, time::Duration};

use quorlock::{
    AcquireError, ExtendError, Fencing, KeepAlive, LocalLocker, Locker, LostReason, ReleaseError,
    testing::{Cluster, Outcome},
};

use crate::support::{eventually, ms, secs};

/// A cluster with an outcome, and a locker on it that was connected before.
fn with(outcome: Outcome) -> (Cluster, Locker) {
    let cluster = Cluster::new(3);
    let locker = Locker::connect(cluster.urls()).unwrap();
    cluster.set(outcome);
    (cluster, locker)
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_ten_thousand_locks_are_taken_and_none_is_waited_for() {
    let cluster = Cluster::new(3);
    let locker = LocalLocker::connect(cluster.urls()).unwrap();
    let before = locker.io_counts();
    for _ in 0..10_000 {
        drop(locker.lock("r").try_acquire().unwrap());
    }
    assert_eq!(locker.io_counts().sleeps, before.sleeps);
}

#[test]
fn who_has_a_label_extends_and_releases_too() {
    let cluster = Cluster::new(3);
    let locker = Locker::builder().nodes(cluster.urls()).label("web@1").connect().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    guard.extend(secs(10)).unwrap();
    guard.release().unwrap();
}

#[test]
fn locks_exclude_each_other_and_who_waits_is_told() {
    let (cluster, ann) = with(Outcome::Exclusive);
    let bob = Locker::connect(cluster.urls()).unwrap();
    let first = ann.lock("r").ttl(secs(600)).fencing(Fencing::Confirmed).try_acquire().unwrap();
    assert!(matches!(bob.lock("r").try_acquire(), Err(AcquireError::Contended(_))));
    let wait = |bob: Locker| {
        thread::spawn(move || bob.lock("r").fencing(Fencing::Confirmed).timeout(secs(60)).acquire())
    };
    let second = wait(bob.clone());
    eventually("bob has asked", || bob.stats().unwrap().attempts >= 2);
    let token = first.fencing_token();
    first.release().unwrap();
    let second = second.join().unwrap().unwrap();
    assert!(second.fencing_token() > token);

    let third = wait(ann);
    cluster.take_away("r");
    assert!(third.join().unwrap().unwrap().fencing_token() > second.fencing_token());
    assert!(matches!(second.extend(secs(9)), Err(ExtendError::Lost(_))));
    assert!(matches!(second.release(), Err(ReleaseError::NotHeld(_))));
}

#[test]
fn what_others_have_is_free_when_the_test_wants_it() {
    let (cluster, locker) = with(Outcome::Contended);
    assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::Contended(_))));
    let waiter = locker.clone();
    let waiter = thread::spawn(move || waiter.lock("r").timeout(secs(60)).acquire());
    eventually("it has asked", || locker.stats().unwrap().attempts >= 2);
    cluster.set(Outcome::Exclusive);
    let guard = waiter.join().unwrap().unwrap();
    cluster.set(Outcome::Contended);
    guard.extend(secs(9)).unwrap();
}

#[test]
fn a_minority_changes_nothing() {
    let (cluster, locker) = with(Outcome::Exclusive);
    for outcome in [Outcome::Contended, Outcome::NoQuorum] {
        cluster[0].set(outcome);
        assert!(locker.lock("r").try_acquire().is_ok(), "{outcome:?}");
    }
    cluster[1].set(Outcome::NoQuorum);
    assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::NoQuorum(_))));
}

#[test]
fn all_are_granted_and_stay_so() {
    let (_cluster, locker) = with(Outcome::Granted);
    let guards = [(); 3].map(|()| locker.lock("r").try_acquire().unwrap());
    for guard in guards {
        guard.extend(secs(9)).unwrap();
        guard.release().unwrap();
    }
}

#[test]
fn a_lock_is_lost_after_so_long_and_not_before() {
    let (_cluster, locker) = with(Outcome::LostAfter(secs(600)));
    let keep_alive = |ttl| locker.lock("r").ttl(ttl).keep_alive(KeepAlive::default());
    let guard = keep_alive(ms(300)).try_acquire().unwrap();
    eventually("it was extended", || locker.stats().unwrap().extended > 0);
    guard.release().unwrap();

    let (_cluster, locker) = with(Outcome::LostAfter(Duration::ZERO));
    let request = locker.lock("r").ttl(secs(3)).keep_alive(KeepAlive::default().every(ms(10)));
    assert_eq!(request.try_acquire().unwrap().lost_signal().wait(), LostReason::Refused);
}

#[test]
fn nodes_that_refuse_give_no_quorum_and_take_locks_back() {
    let (cluster, locker) = with(Outcome::Exclusive);
    let guard = locker.lock("r").try_acquire().unwrap();
    cluster.set(Outcome::NoQuorum);
    assert!(matches!(guard.extend(secs(9)), Err(ExtendError::NoQuorum { .. })));
    assert!(guard.is_valid());
    guard.release().unwrap();
}

#[test]
fn it_is_there_for_as_long_as_it_lives() {
    let (cluster, locker) = with(Outcome::Exclusive);
    let urls = cluster.urls();
    drop(cluster);
    assert!(locker.lock("r").try_acquire().is_ok());
    assert!(Locker::connect(urls).is_err());
}
