//! Work gets its stop time before its lock ends, and a lost lock keeps others out while it stops.

use std::{
    cell::Cell,
    future::pending,
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, InvalidRequest, KeepAlive, LocalLocker, LockGuard, Locker, LostReason,
    testing::{Fault, Network, Servers},
};
use test_support::{
    block_on, eventually,
    features::{REDIRECTION, lacks},
    ms, on_all, proxies, pttl, secs, values,
};

use super::defence::{
    SHORT_TTL, STOP_TIME, await_watches, builder, connect, hold_every_kind, is_kept_out,
    rival_requests,
};

/// A TTL whose stop time of 2 s is ample on a busy machine.
const TTL: Duration = secs(8);

/// Returns a locker with `ttl`, and the network between it and `servers`.
fn remote(servers: &Servers, ttl: Duration) -> (Locker, Network) {
    let network = proxies(servers);
    let builder = Locker::builder().nodes(network.urls()).ttl(ttl).node_timeout(secs(1));
    (builder.connect().unwrap(), network)
}

/// Runs `work` under each of `guards` at once, and returns the results.
fn run_all<T: Send>(
    guards: Vec<LockGuard>,
    work: impl Fn(quorlock::LostSignal) -> T + Sync,
) -> Vec<Result<T, LostReason>> {
    thread::scope(|scope| {
        let spawn = |guard: LockGuard| scope.spawn(|| guard.run_blocking(&work));
        let threads: Vec<_> = guards.into_iter().map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Covers fault P17.
#[test]
fn cut_off_holders_of_every_kind_are_told_while_they_are_valid() {
    let servers = Servers::start(3).unwrap();
    let (locker, network) = remote(&servers, TTL);
    let rival = connect(&servers);
    let (guards, _) = hold_every_kind(&locker);
    network.cause(Fault::Silence).unwrap();
    for guard in &guards {
        // A task relies on the event loop to wake it.
        assert_eq!(block_on(guard.lost_signal().lost()), LostReason::NotExtended);
        let validity = guard.validity();
        assert!(!validity.is_zero() && validity <= TTL / 4, "{validity:?}");
    }
    assert_eq!(rival_requests(&rival).map(is_kept_out), [true; 9]);
    let count = guards.len();
    let results = run_all(guards, |lost| lost.reason());
    assert_eq!(results, vec![Ok(Some(LostReason::NotExtended)); count]);
    assert_eq!(locker.stats().unwrap().lost, count as u64);
}

#[test]
fn healthy_lock_gets_no_notice_whatever_its_interval_or_its_holders_extensions() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let rare = KeepAlive::default().every(secs(4));
    let rare = locker.lock("rare").ttl(secs(5)).keep_alive(rare).acquire().unwrap();
    let shortened = locker.lock("shortened").ttl(secs(600)).acquire().unwrap();
    shortened.extend(SHORT_TTL).unwrap();
    let until = Instant::now() + ms(4600);
    let results = run_all(vec![rare, shortened], |lost| lost.wait_until(until));
    assert_eq!(results, [Ok(None), Ok(None)]);
}

#[test]
fn limit_of_the_keep_alive_gives_notice_too() {
    let servers = Servers::start(1).unwrap();
    let limit = KeepAlive::default().at_most(secs(4));
    let guard = connect(&servers).lock("r").keep_alive(limit).acquire().unwrap();
    let mut reason = None;
    let result = guard.run_blocking(|lost| {
        reason = Some(lost.wait());
        eventually("the key expires under its work", || values(&servers, "r") == [None]);
    });
    assert_eq!((reason, result), (Some(LostReason::NotExtended), Err(LostReason::Expired)));
}

#[test]
fn lock_that_recovers_after_its_notice_lasts_only_while_its_work_is_seen() {
    let servers = Servers::start(1).unwrap();
    let (locker, network) = remote(&servers, TTL);
    let bare = locker.lock("bare").acquire().unwrap();
    let unaware = locker.lock("unaware").acquire().unwrap();
    let result = locker.lock("seen").acquire().unwrap().run_blocking(|lost| {
        network.cause(Fault::Refuse).unwrap();
        assert_eq!([lost.wait(), bare.lost_signal().wait()], [LostReason::NotExtended; 2]);
        network.heal().unwrap();
        drop(locker.lock("bare").acquire().unwrap());
    });
    assert_eq!(result, Ok(()));
    assert!(!bare.is_valid());
    assert_eq!(unaware.run_blocking(|lost| lost.reason()), Ok(None));
}

#[test]
fn run_blocking_keeps_lost_keys_of_every_kind_until_its_work_ends() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], REDIRECTION) {
        return;
    }
    let locker = builder(&servers).ttl(SHORT_TTL).connect().unwrap();
    let rival = connect(&servers);
    let (guards, keys) = hold_every_kind(&locker);
    await_watches(&servers, keys.len());
    let is_over = std::sync::RwLock::new(());
    thread::scope(|scope| {
        let running = is_over.write().unwrap();
        let holders = scope.spawn(|| run_all(guards, |_| drop(is_over.read())));
        on_all(&servers, &["FLUSHALL"]);
        thread::sleep(2 * SHORT_TTL);
        assert_eq!(rival_requests(&rival).map(is_kept_out), [true; 9]);
        drop(running);
        assert!(holders.join().unwrap().iter().all(|it| *it == Err(LostReason::Refused)));
    });
    locker.flush(secs(60));
    for request in rival_requests(&rival) {
        request.try_acquire().unwrap().release().unwrap();
    }
}

#[test]
fn run_blocking_takes_its_expired_key_again_after_an_outage() {
    let servers = Servers::start(1).unwrap();
    let (locker, network) = remote(&servers, SHORT_TTL);
    let result = locker.lock("r").acquire().unwrap().run_blocking(|_| {
        network.cause(Fault::Refuse).unwrap();
        eventually("the key expires", || values(&servers, "r") == [None]);
        network.heal().unwrap();
        eventually("the key is back", || values(&servers, "r") != [None]);
    });
    assert_eq!(result, Err(LostReason::Expired));
    eventually("the key is released", || values(&servers, "r") == [None]);
}

#[test]
fn bare_lost_guard_is_named_and_yields_with_its_last_validity() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    for request in [locker.lock("r"), locker.semaphore("s", 1)] {
        let request = request.ttl(SHORT_TTL);
        let guard = request.clone().acquire().unwrap();
        assert!(locker.lose(guard.resource()));
        let error = request.clone().timeout(ms(300)).acquire().unwrap_err().to_string();
        assert!(error.contains("lost guard"), "{error}");
        request.acquire().unwrap().release().unwrap();
    }
}

#[test]
fn cancelled_run_keeps_its_key_for_the_stop_time() {
    let servers = Servers::start(1).unwrap();
    let rival = connect(&servers);
    // The last reference to a locker ends with its guard, as before an exit.
    for keeps_locker in [true, false] {
        let locker = connect(&servers);
        let guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
        let kept = keeps_locker.then(|| locker.clone());
        let lost_at = Cell::new(None);
        let work = async {
            lost_at.set(Some(Instant::now()));
            assert!({ locker }.lose("r"));
            pending::<()>().await;
        };
        assert_eq!(block_on(guard.run(work)), Err(LostReason::Refused));
        rival.lock("r").acquire().unwrap().release().unwrap();
        let waited = lost_at.get().unwrap().elapsed();
        assert!(waited >= secs(5), "{waited:?}");
        drop(kept);
    }
}

#[test]
fn dropped_run_releases_at_once_but_after_its_work() {
    struct Work<'a>(&'a Servers, &'a Cell<bool>);
    impl Drop for Work<'_> {
        fn drop(&mut self) {
            thread::sleep(STOP_TIME);
            self.1.set(values(self.0, "r") != [None]);
        }
    }

    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    for is_polled in [false, true] {
        let was_locked = Cell::new(false);
        let work = Work(&servers, &was_locked);
        let run = locker.lock("r").acquire().unwrap().run(async move {
            let _work = work;
            pending::<()>().await;
        });
        if is_polled {
            test_support::polled_once(run);
        } else {
            drop(run);
        }
        assert!(was_locked.get(), "{is_polled}");
        locker.flush(secs(60));
        assert_eq!(values(&servers, "r"), [None]);
    }
}

#[test]
fn local_locker_needs_a_ttl_from_its_request_or_its_builder() {
    let servers = Servers::start(1).unwrap();
    let locker = LocalLocker::connect(servers.patient_urls()).unwrap();
    let token = locker.lock("r").ttl(TTL).acquire().unwrap().into_token();
    let request = || locker.lock("r");
    for result in [request().acquire(), request().try_acquire(), request().adopt(&token)] {
        assert!(matches!(result, Err(AcquireError::InvalidRequest(InvalidRequest::NoTtl))));
    }
    let locker = builder(&servers).ttl(secs(600)).connect_local().unwrap();
    let _guard = locker.lock("r").adopt(&token).unwrap();
    assert!(pttl(&servers[0], "r") > 500_000);
}
