//! Waiters whose resources overlap with a lock that the same `Locker` holds.
//!
//! All callers of a locker share one connection per node, and a node sends no notification for a
//! change made on that connection. The locker must therefore wake these waiters itself.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{AcquireError, Builder, LockGuard, Locker, testing::Servers};
use test_support::{block_on, eventually, on_all, patient_shared};

const TTL: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(500);

/// Longer than a notification takes, and shorter than the recheck interval.
const SOON: Duration = Duration::from_millis(2500);

fn locker() -> (Servers, Locker) {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    (servers, locker)
}

/// Starts a waiter for `wanted`, runs `work`, and returns how much longer the waiter takes.
fn waited(locker: &Locker, wanted: &[&str], work: impl FnOnce()) -> Duration {
    let waits = locker.lock_all(wanted).timeout(TTL * 2).acquire_async();
    thread::sleep(Duration::from_millis(100));
    work();
    let begun = Instant::now();
    drop(block_on(waits).unwrap());
    begun.elapsed()
}

#[test]
fn waiter_is_woken_when_a_lock_is_shortened() {
    let (_servers, locker) = locker();
    let shared = || locker.lock("a").shared().ttl(TTL).try_acquire().unwrap();
    let all = |resources: &[&str]| locker.lock_all(resources).ttl(TTL).try_acquire().unwrap();
    let leave = |mut guard: LockGuard| {
        guard.at_least(SHORT).unwrap();
        drop(guard);
    };
    let guard = all(&["a", "b"]);
    assert!(waited(&locker, &["a"], || leave(guard)) < SOON);
    let guard = all(&["a"]);
    assert!(waited(&locker, &["a", "b"], || leave(guard)) < SOON);
    let guard = shared();
    assert!(waited(&locker, &["a", "b"], || leave(guard)) < SOON);

    let token = all(&["a"]).into_token();
    let adopt = || {
        locker.lock("a").ttl(SHORT).adopt(&token).unwrap().into_token();
    };
    assert!(waited(&locker, &["a"], adopt) < SOON);
}

#[test]
fn waiter_is_woken_by_a_multi_resource_release_with_one_key_missing() {
    let (servers, locker) = locker();
    let both = locker.lock_all(["a", "b"]).ttl(TTL).try_acquire().unwrap();
    let release = || {
        on_all(&servers, &["DEL", "b"]);
        drop(both);
    };
    assert!(waited(&locker, &["a"], release) < SOON);
}

#[test]
fn slot_request_does_not_queue_behind_a_multi_resource_waiter() {
    let (servers, locker) = locker();
    let other = patient_shared(servers.tcp_urls());
    let held = other.lock("s:0").ttl(TTL).try_acquire().unwrap();
    let all = locker.lock_all(["s:0", "s:1"]).timeout(TTL).acquire_async();
    thread::sleep(Duration::from_millis(100));
    let slot = locker.slots("s", 2).timeout(SOON).acquire().unwrap();
    assert_eq!(slot.slot(), Some(1));
    drop((slot, held));
    drop(block_on(all).unwrap());
}

/// The waiter's own locker changes the key after the waiter has subscribed to it.
#[test]
fn permit_waiter_is_woken_while_its_locker_holds_another_permit() {
    let (servers, locker) = locker();
    let [other, third] = [(); 2].map(|()| patient_shared(servers.tcp_urls()));
    // Neither an expiry nor the last attempt may make up for a missed wake-up.
    let hour = Duration::from_secs(3600);
    let semaphore = |locker: &Locker| locker.semaphore("p", 2).ttl(hour).timeout(hour);
    let ours = semaphore(&locker).acquire().unwrap();
    let theirs = semaphore(&other).acquire().unwrap();
    let before = semaphore(&third).acquire_async();
    thread::sleep(Duration::from_millis(50));
    let behind = semaphore(&locker).acquire_async();
    thread::sleep(Duration::from_millis(50));
    ours.extend(hour).unwrap();
    drop(theirs);
    eventually("the first waiter is served", || third.stats().unwrap().acquired == 1);
    drop(block_on(before).unwrap());
    let begun = Instant::now();
    eventually("the second waiter is served", || locker.stats().unwrap().acquired == 2);
    drop(block_on(behind).unwrap());
    assert!(begun.elapsed() < SOON);
    drop(ours);
}

/// One node lacks the key and another that has it is silent, so the lock may still be held.
#[test]
fn inconclusive_adoption_fails_with_no_quorum() {
    let (servers, locker) = locker();
    let mut nodes = servers.iter();
    let (missed, silent) = (nodes.next().unwrap(), nodes.next().unwrap());
    let guard = locker.lock("a").ttl(TTL).try_acquire().unwrap();
    assert_eq!(locker.flush(TTL), 0);
    missed.command(&["DEL", "a"]).unwrap();
    let token = guard.into_token();
    let hasty: Locker =
        Builder::new().nodes(servers.tcp_urls()).node_timeout(SHORT).connect().unwrap();
    silent.pause().unwrap();
    let adopt = || hasty.lock("a").ttl(TTL).adopt(&token);
    assert!(matches!(adopt().unwrap_err(), AcquireError::NoQuorum(_)));
    silent.resume().unwrap();
    drop(adopt().unwrap());
}
