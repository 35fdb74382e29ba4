//! `close` lets work finish, and keeps its locks until then.

use std::{
    future::pending,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use quorlock::{AcquireError, CloseError, Locker, LostReason, testing::Servers};
use test_support::{block_on, eventually, ms, pttl, secs, size, values};

use super::defence::{
    SHORT_TTL, STOP_TIME, builder, connect, hold_every_kind, is_kept_out, rival_requests, sharded,
};

fn closing(locker: &Locker, timeout: Duration) -> JoinHandle<Result<(), CloseError>> {
    let locker = locker.clone();
    thread::spawn(move || locker.close(timeout))
}

#[test]
fn close_extends_every_kind_of_lock_until_its_work_has_finished() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
    let rival = connect(&servers);
    let (guards, _) = hold_every_kind(&locker);
    let closing = closing(&locker, secs(600));
    assert!(guards.iter().all(|guard| guard.wanted().wait()));
    assert!(matches!(locker.lock("new").try_acquire(), Err(AcquireError::Closed)));
    thread::sleep(SHORT_TTL + STOP_TIME);
    assert_eq!(rival_requests(&rival).map(is_kept_out), [true; 9]);
    assert!(!closing.is_finished());
    for guard in guards {
        assert_eq!(guard.run_blocking(|lost| lost.reason()), Ok(None));
    }
    assert_eq!(closing.join().unwrap(), Ok(()));
    for request in rival_requests(&rival) {
        request.try_acquire().unwrap().release().unwrap();
    }
}

#[test]
fn close_does_not_cancel_async_work_that_finishes_in_time() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").acquire().unwrap();
    let wanted = guard.wanted();
    let closing = closing(&locker, secs(600));
    let other =
        connect(&servers).lock("timer").ttl(ms(500)).without_keep_alive().acquire().unwrap();
    let work = async { (wanted.await, other.lost_signal().lost().await) };
    assert_eq!(block_on(guard.run(work)), Ok((true, LostReason::Expired)));
    assert_eq!(closing.join().unwrap(), Ok(()));
}

/// Covers fault P17.
#[test]
fn close_signals_one_stop_time_before_its_timeout_but_not_in_the_first_half() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    // Their stop times are 5 s and 2 s.
    let long = locker.lock("long").ttl(secs(60)).acquire().unwrap();
    let short = locker.lock("short").ttl(secs(8)).acquire().unwrap();
    let started = Instant::now();
    let closing = closing(&locker, secs(7));
    for (guard, earliest) in [(long, ms(3500)), (short, secs(5))] {
        assert_eq!(guard.run_blocking(|lost| lost.wait()), Ok(LostReason::Closed));
        assert!(started.elapsed() >= earliest, "{:?}", started.elapsed());
    }
    assert_eq!(closing.join().unwrap(), Ok(()));
}

#[test]
fn close_leaves_the_key_of_cancelled_work_for_the_stop_time() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    let closing = closing(&locker, secs(4));
    assert_eq!(block_on(guard.run(pending::<()>())), Err(LostReason::Closed));
    assert_eq!(closing.join().unwrap(), Ok(()));
    let left = pttl(&servers[0], "r");
    assert!((1..=5000).contains(&left), "{left}");
}

#[test]
fn guards_outlast_a_failed_close_and_still_release_their_locks() {
    let servers = Servers::start(3).unwrap();
    let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
    let rival = connect(&servers);
    let (guards, _) = hold_every_kind(&locker);
    assert_eq!(locker.close(STOP_TIME), Err(CloseError::InUse { guards: guards.len() }));
    assert!(guards.iter().all(|guard| guard.lost_signal().wait() == LostReason::Closed));
    thread::sleep(SHORT_TTL);
    assert_eq!(rival_requests(&rival).map(is_kept_out), [true; 9]);
    guards.iter().for_each(|guard| _ = guard.extend(secs(600)).unwrap());
    drop(guards);
    for request in rival_requests(&rival) {
        request.acquire().unwrap().release().unwrap();
    }
}

#[test]
fn close_waits_for_a_fixed_lease_only_while_it_has_validity() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let _guard = locker.lock("r").ttl(SHORT_TTL).without_keep_alive().acquire().unwrap();
    assert_eq!(locker.close(Duration::MAX), Err(CloseError::InUse { guards: 1 }));
    eventually("it expires", || size(&servers[0]) == 0);
}

#[test]
fn close_keeps_a_minimum_hold() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let mut guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    guard.at_least(secs(300)).unwrap();
    let wanted = guard.wanted();
    let closing = closing(&locker, secs(60));
    assert_eq!(guard.run_blocking(|_| wanted.wait()), Ok(true));
    assert_eq!(closing.join().unwrap(), Ok(()));
    let left = pttl(&servers[0], "r");
    assert!((200_000..400_000).contains(&left), "{left}");
}

#[test]
fn close_releases_a_grant_that_no_caller_has_taken() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let acquire = locker.lock("r").acquire_async();
    eventually("it is granted", || locker.stats().unwrap().acquired == 1);
    assert_eq!(locker.close(secs(60)), Ok(()));
    assert_eq!(size(&servers[0]), 0);
    assert!(matches!(block_on(acquire), Err(AcquireError::Closed)));
}

#[test]
fn close_signals_a_term_at_once_and_waits_for_it() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let leader = locker.lock("r").campaign().unwrap();
    let term = leader.elected(secs(60)).unwrap();
    let closing = closing(&locker, secs(3600));
    assert_eq!(term.lost_signal().wait(), LostReason::Closed);
    assert!(!leader.is_leader());
    assert_eq!(locker.close(STOP_TIME), Err(CloseError::InUse { guards: 1 }));
    assert!(is_kept_out(connect(&servers).lock("r")));
    drop(term);
    assert_eq!(closing.join().unwrap(), Ok(()));
    assert_eq!(values(&servers, "r"), [None]);
}

#[test]
fn term_that_is_dropped_after_a_failed_close_frees_the_standby() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let leader = locker.lock("r").ttl(secs(600)).campaign().unwrap();
    let term = leader.elected(secs(60)).unwrap();
    let standby = connect(&servers).lock("r").campaign().unwrap();
    assert_eq!(locker.close(STOP_TIME), Err(CloseError::InUse { guards: 1 }));
    drop(term);
    standby.elected(secs(60)).unwrap();
}

#[test]
fn sharded_close_waits_for_the_guards_of_every_group() {
    let (groups, locker, names) = sharded();
    let guards = names.each_ref().map(|name| locker.lock(name).acquire().unwrap());
    let copy = locker.clone();
    let closing = thread::spawn(move || copy.close(secs(60)));
    assert!(guards.iter().all(|guard| guard.wanted().wait()));
    assert_eq!(locker.close(STOP_TIME), Err(CloseError::InUse { guards: 2 }));
    assert!(groups.iter().zip(&names).all(|(servers, name)| values(servers, name) != [None]));
    drop(guards);
    assert_eq!(closing.join().unwrap(), Ok(()));
    assert_eq!(groups.each_ref().map(|servers| size(&servers[0])), [0, 0]);
}
