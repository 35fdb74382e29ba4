//! A locker releases the token of one of its own guards.

use quorlock::{
    ExtendError, LockGuard, LostReason, ReleaseError, ShardedLocker, Token, testing::Servers,
};
use test_support::{patient, patient_shared, secs};

#[track_caller]
fn assert_ended(guard: LockGuard) {
    assert_eq!(guard.lost_signal().reason(), Some(LostReason::Released));
    assert!(!guard.is_valid());
    assert!(matches!(guard.extend(secs(60)), Err(ExtendError::Expired)));
    assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
}

#[test]
fn release_by_token_ends_a_guard_of_every_kind() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    for request in [
        locker.lock("plain"),
        locker.lock("read").shared(),
        locker.semaphore("permit", 1),
        locker.slots("slot", 1),
        locker.lock_all(["a", "b"]),
    ] {
        let request = request.ttl(secs(600));
        let guard = request.clone().acquire().unwrap();
        let waiter = request.clone().acquire_async();
        request.release(guard.token()).unwrap();
        assert!(!guard.is_valid());
        let next = test_support::block_on(waiter).unwrap();
        assert_ended(guard);
        next.release().unwrap();
    }
    assert_eq!(locker.stats().unwrap().lost, 0);
}

#[test]
fn release_by_token_ends_only_that_reader_of_a_group() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let read = || locker.lock("r").shared().ttl(secs(600));
    for guard in [(); 4].map(|()| read().acquire().unwrap()) {
        assert!(guard.is_valid());
        read().release(guard.token()).unwrap();
        assert_ended(guard);
    }
    drop(locker.lock("r").acquire().unwrap());
}

#[test]
fn release_of_one_resource_by_token_ends_the_guard_of_all() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock_all(["a", "b"]).acquire().unwrap();
    locker.lock("b").release(guard.token()).unwrap();
    assert_ended(guard);
    assert_eq!(servers[0].get("a").unwrap(), None);
}

#[test]
fn release_that_cannot_match_leaves_the_guard_valid() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("r").shared().ttl(secs(600)).acquire().unwrap();
    locker.lock("r").shared().release(&Token::NONE).unwrap_err();
    locker.lock("other").shared().release(guard.token()).unwrap_err();
    locker.lock("r").release(guard.token()).unwrap_err();
    assert!(guard.is_valid());
    guard.release().unwrap();
}

#[test]
fn sharded_locker_ends_its_guard() {
    let servers = Servers::start(1).unwrap();
    let locker = ShardedLocker::builder().group("a", servers.patient_urls()).connect().unwrap();
    let guard = locker.lock("r").acquire().unwrap();
    locker.lock("r").release(guard.token()).unwrap();
    assert_ended(guard);
}

#[test]
fn guards_of_one_token_end_together() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let local = patient(&servers);
    for released in [0, 1] {
        let first = locker.lock("r").acquire().unwrap();
        let mut guards = vec![locker.lock("r").adopt(first.token()).unwrap(), first];
        guards.remove(released).release().unwrap();
        assert_ended(guards.remove(0));

        let first = local.lock("local").acquire().unwrap();
        let mut guards = vec![local.lock("local").adopt(first.token()).unwrap(), first];
        guards.remove(released).release().unwrap();
        assert!(!guards[0].is_valid());
    }
}
