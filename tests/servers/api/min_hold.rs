//! The minimum hold time (`at_least`), which keeps the key of a lock after its release.

use quorlock::{InvalidRequest, LockGuard, testing::Servers};
use test_support::{
    connected, connected_by, eventually, ms, patient_shared, pttl, secs, unhurried, values,
};

/// The next local waiter must also wait for the hold to end, and gets no notification.
#[test]
fn minimum_hold_prevents_a_local_handoff() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let hold = |guard: &mut LockGuard| guard.at_least(secs(2)).unwrap();
    let mut first = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    let next = locker.lock("r").ttl(secs(60)).timeout(secs(60));
    std::thread::scope(|scope| {
        let next = scope.spawn(|| next.acquire().unwrap());
        eventually("it is in line", || locker.stats().unwrap().attempts >= 2);
        hold(&mut first);
        let token = *first.token();
        drop(first);
        assert_ne!(*next.join().unwrap().token(), token, "it was handed over");
    });
    assert_eq!(locker.stats().unwrap().handed_over, 0);
}

#[test]
fn zero_minimum_hold_cancels_an_earlier_one() {
    let servers = Servers::start(3).unwrap();
    let locker = connected(&servers);
    let mut guard = locker.lock("r").try_acquire().unwrap();
    guard.at_least(secs(60)).unwrap();
    guard.at_least(ms(0)).unwrap();
    drop(guard);
    locker.flush(secs(60));
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn minimum_hold_is_limited_to_a_month_whatever_ttl_max_is() {
    let servers = Servers::start(1).unwrap();
    for builder in [unhurried(), unhurried().ttl_max(secs(60))] {
        let locker = connected_by(builder, &servers);
        let mut guard = locker.lock("r").try_acquire().unwrap();
        assert_eq!(guard.at_least(MONTH), Ok(()));
        let hold = MONTH + ms(1);
        assert_eq!(guard.at_least(hold), Err(InvalidRequest::AtLeast(hold)));
        guard.at_least(ms(0)).unwrap();
        guard.release().unwrap();
        eventually("it is gone", || servers[0].get("r").unwrap().is_none());
    }
}

/// A month has more milliseconds than an `i32` can count.
#[test]
fn every_lock_kind_stays_for_a_month() {
    let servers = Servers::start(1).unwrap();
    let locker = unhurried().nodes(servers.tcp_urls()).ttl_max(secs(60)).connect().unwrap();
    for (request, key) in [
        (locker.lock("a"), "a"),
        (locker.lock("b").shared(), "b"),
        (locker.semaphore("c", 1), "c"),
        (locker.slots("d", 1), "d:0"),
        (locker.lock_all(["e", "f"]), "f"),
    ] {
        let mut guard = request.acquire().unwrap();
        guard.at_least(MONTH).unwrap();
        guard.release().unwrap();
        assert!(locker.lock(key).timeout(ms(100)).acquire().is_err(), "{key}");
        assert!(locker.lock(key).try_acquire().unwrap_err().is_contended(), "{key}");
        let left = ms(pttl(&servers[0], key).try_into().unwrap());
        assert!(left.abs_diff(MONTH) < secs(600), "{key}: {left:?}");
    }
}

const MONTH: std::time::Duration = secs(31 * 86_400);
