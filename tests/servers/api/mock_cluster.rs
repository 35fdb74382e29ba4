//! `quorlock::testing::Cluster`: in-process nodes with scripted outcomes.

use std::{thread, time::Duration};

use quorlock::{
    AcquireError, ExtendError, Fencing, KeepAlive, LockRequest, Locker, LostReason, ReleaseError,
    testing::{Cluster, Outcome},
};
use test_support::{eventually, ms, secs, with_ttl};

/// Connects a locker to a new cluster, then sets the cluster's outcome.
fn with(outcome: Outcome) -> (Cluster, Locker) {
    let cluster = Cluster::new(3);
    let locker = Locker::connect(cluster.urls()).unwrap();
    cluster.set(outcome);
    (cluster, locker)
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_ten_thousand_acquires_never_sleep() {
    let cluster = Cluster::new(3);
    let locker = with_ttl().nodes(cluster.urls()).connect_local().unwrap();
    let before = locker.io_counts();
    for _ in 0..10_000 {
        drop(locker.lock("r").try_acquire().unwrap());
    }
    assert_eq!(locker.io_counts().sleeps, before.sleeps);
}

#[test]
fn labelled_lock_is_extended_and_released() {
    let cluster = Cluster::new(3);
    let locker = Locker::builder().nodes(cluster.urls()).label("web@1").connect().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    guard.extend(secs(10)).unwrap();
    guard.release().unwrap();
    locker.lock("r").try_acquire().expect("the lock is free").release().unwrap();
}

#[test]
fn exclusive_outcome_excludes_and_wakes_waiters() {
    let (cluster, ann) = with(Outcome::Exclusive);
    // Neither a recheck nor the last attempt may make up for a missed wake-up.
    let bob = Locker::builder().nodes(cluster.urls()).recheck(secs(3600)).connect().unwrap();
    let first = ann.lock("r").ttl(secs(600)).fencing(Fencing::Confirmed).try_acquire().unwrap();
    assert!(matches!(bob.lock("r").try_acquire(), Err(AcquireError::Contended(_))));
    let wait = |bob: Locker| {
        thread::spawn(move || {
            bob.lock("r").ttl(secs(600)).fencing(Fencing::Confirmed).timeout(secs(300)).acquire()
        })
    };
    let second = wait(bob.clone());
    eventually("bob waits", || bob.stats().unwrap().queued == 1);
    let token = first.fencing_token();
    first.release().unwrap();
    eventually("bob is woken", || second.is_finished());
    let second = second.join().unwrap().unwrap();
    assert!(second.fencing_token() > token);

    let third = wait(ann);
    cluster.take_away("r");
    eventually("ann is served", || third.is_finished());
    assert!(third.join().unwrap().unwrap().fencing_token() > second.fencing_token());
    assert!(matches!(second.extend(secs(9)), Err(ExtendError::Lost(_))));
    assert!(matches!(second.release(), Err(ReleaseError::NotHeld(_))));
}

#[test]
fn contended_outcome_blocks_waiters_until_it_changes() {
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
fn failing_minority_does_not_block_an_acquire() {
    let (cluster, locker) = with(Outcome::Exclusive);
    for outcome in [Outcome::Contended, Outcome::NoQuorum] {
        cluster[0].set(outcome);
        assert!(locker.lock("r").try_acquire().is_ok(), "{outcome:?}");
    }
    cluster[1].set(Outcome::NoQuorum);
    assert!(matches!(locker.lock("r").try_acquire(), Err(AcquireError::NoQuorum(_))));
}

#[test]
fn granted_outcome_grants_every_request() {
    let (_cluster, locker) = with(Outcome::Granted);
    let guards = [(); 3].map(|()| locker.lock("r").try_acquire().unwrap());
    for guard in guards {
        guard.extend(secs(9)).unwrap();
        guard.release().unwrap();
    }
}

#[test]
fn granted_outcome_keeps_a_watched_guard_beside_the_next() {
    let (_cluster, locker) = with(Outcome::Granted);
    let first = locker.lock("r").try_acquire().unwrap();
    first.watch_deletion();
    let second = locker.lock("r").try_acquire().unwrap();
    thread::sleep(ms(300));
    assert!(first.is_valid() && second.is_valid());
}

#[test]
fn no_outcome_lets_a_waiter_displace_holders_of_other_kinds() {
    type Request = fn(&Locker) -> LockRequest<'static, Locker>;
    let writer: Request = |locker| locker.lock("r");
    let reader: Request = |locker| locker.lock("r").shared();
    let permit: Request = |locker| locker.semaphore("r", 1);
    let multi: Request = |locker| locker.lock_all(["r", "s"]);
    let conflicts: [(Request, &[Request]); 4] = [
        (writer, &[reader, permit, multi]),
        (reader, &[permit, multi]),
        (permit, &[reader, permit, multi]),
        (multi, &[reader, permit, multi]),
    ];
    for outcome in [
        Outcome::Contended,
        Outcome::Exclusive,
        Outcome::Granted,
        Outcome::LostAfter(secs(600)),
        Outcome::NoQuorum,
    ] {
        for (holder, waiters) in conflicts {
            let (cluster, locker) = with(Outcome::Exclusive);
            let guard = holder(&locker).ttl(secs(600)).acquire().unwrap();
            let other = Locker::connect(cluster.urls()).unwrap();
            cluster.set(outcome);
            for waiter in waiters {
                let waited = waiter(&other).timeout(ms(30)).acquire();
                let timed_out = matches!(waited, Err(AcquireError::DeadlineExceeded(_)));
                assert!(timed_out, "{outcome:?}: {waited:?} beside {guard:?}");
            }
            cluster.set(Outcome::Exclusive);
            assert!(guard.release().is_ok(), "{outcome:?}");
        }
    }
}

#[test]
fn readers_and_permits_queue_under_the_outcomes_for_exclusive_locks() {
    for outcome in [Outcome::NoQuorum, Outcome::Granted] {
        for is_reader in [false, true] {
            let (cluster, locker) = with(outcome);
            let other = Locker::connect(cluster.urls()).unwrap();
            let guard = locker.semaphore("r", 1).ttl(secs(600)).acquire().unwrap();
            let request =
                if is_reader { other.lock("r").shared() } else { other.semaphore("r", 1) };
            let waiter = thread::spawn(move || request.timeout(secs(600)).acquire());
            eventually("the waiter is in the queue", || guard.wanted().is_wanted());
            guard.release().unwrap();
            waiter.join().unwrap().unwrap().release().unwrap();
        }
    }
}

#[test]
fn lost_after_outcome_loses_the_lock_only_after_its_delay() {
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
fn no_quorum_outcome_fails_extensions_and_allows_releases() {
    let (cluster, locker) = with(Outcome::Exclusive);
    let guard = locker.lock("r").try_acquire().unwrap();
    cluster.set(Outcome::NoQuorum);
    assert!(matches!(guard.extend(secs(9)), Err(ExtendError::NoQuorum { .. })));
    assert!(guard.is_valid());
    guard.release().unwrap();
    cluster.set(Outcome::Exclusive);
    locker.lock("r").try_acquire().expect("the lock is free").release().unwrap();
}

#[test]
fn dropped_cluster_serves_only_existing_connections() {
    let (cluster, locker) = with(Outcome::Exclusive);
    let urls = cluster.urls();
    drop(cluster);
    assert!(locker.lock("r").try_acquire().is_ok());
    assert!(Locker::connect(urls).is_err());
}
