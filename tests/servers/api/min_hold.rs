//! The minimum hold time (`at_least`), which keeps the key of a lock after its release.

use quorlock::{InvalidRequest, LockGuard, testing::Servers};
use test_support::{
    block_on, connected, connected_by, eventually,
    kinds::{hold_every_kind, key_of},
    ms, patient_shared, pttl, secs, unhurried, values,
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

/// The guards are never released, as after `process::exit`.
#[test]
fn minimum_hold_reaches_the_nodes_at_the_call_and_leaves_when_it_is_cancelled() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let readers = [(); 3].map(|()| locker.lock("readers").shared().acquire_async());
    let mut guards = Vec::from(readers.map(|reader| block_on(reader).unwrap()));
    guards.extend(hold_every_kind(&locker));
    guards.push(locker.lock("fixed").without_keep_alive().acquire().unwrap());
    for guard in &mut guards {
        let left = |guard: &LockGuard| pttl(&servers[0], key_of(guard));
        guard.at_least(secs(3600)).unwrap();
        locker.flush(secs(60));
        assert!(left(guard) > 3_000_000 && guard.validity() < secs(15), "{}", key_of(guard));
        guard.extend(secs(10)).unwrap();
        assert!(left(guard) > 3_000_000, "{}", key_of(guard));
        guard.at_least(ms(0)).unwrap();
        locker.flush(secs(60));
        assert!(left(guard) <= 15_001, "{}", key_of(guard));
    }
}

#[test]
fn local_guard_sends_its_minimum_hold_and_into_token_discards_it() {
    let servers = Servers::start(1).unwrap();
    let mut local = connected(&servers).lock("local").acquire().unwrap();
    let mut shared = patient_shared(servers.tcp_urls()).lock("shared").acquire().unwrap();
    local.at_least(secs(3600)).unwrap();
    shared.at_least(secs(3600)).unwrap();
    let left = || ["local", "shared"].map(|key| pttl(&servers[0], key));
    eventually("the holds", || left().iter().all(|left| *left > 3_000_000));
    let _tokens = (local.into_token(), shared.into_token());
    assert!(left().iter().all(|left| (1..=15_000).contains(left)), "{:?}", left());
}

#[test]
fn minimum_hold_waits_for_no_reply_but_a_flush_does() {
    let servers = Servers::start(1).unwrap();
    let builder = unhurried().nodes(servers.tcp_urls()).node_timeout(secs(60)).ttl(secs(1800));
    let locker = builder.connect().unwrap();
    let mut guard = locker.lock("r").acquire().unwrap();
    servers[0].pause().unwrap();
    // The hold waits behind this extension, so an exit now would lose it.
    let _extension = guard.extend_async(secs(1800));
    guard.at_least(secs(3600)).unwrap();
    std::thread::scope(|scope| {
        let flush = scope.spawn(|| locker.flush(secs(60)));
        std::thread::sleep(ms(200));
        assert!(!flush.is_finished());
        servers[0].resume().unwrap();
    });
    assert!(pttl(&servers[0], "r") > 3_000_000);
}

#[test]
fn cancelled_run_leaves_its_stop_time_but_no_minimum_hold() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let mut guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    guard.at_least(secs(3600)).unwrap();
    let closing = std::cell::Cell::new(None);
    let work = async {
        closing.set(Some(locker.close_async(secs(4))));
        std::future::pending::<()>().await;
    };
    assert_eq!(block_on(guard.run(work)), Err(quorlock::LostReason::Closed));
    block_on(closing.take().unwrap()).unwrap();
    assert!((1..=5000).contains(&pttl(&servers[0], "r")));
    let error =
        patient_shared(servers.tcp_urls()).lock("r").timeout(ms(200)).acquire().unwrap_err();
    assert!(error.is_contended() && !error.to_string().contains("finished"), "{error}");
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
