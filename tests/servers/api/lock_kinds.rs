//! Multi-resource locks, reader-writer locks, semaphores and slots.

use std::{
    sync::RwLock,
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Fencing, InvalidRequest, KeepAlive, LockGuard, Locker,
    testing::{Server, Servers},
};
use test_support::{
    block_on, calls, labelled, ms, occupancy::Occupancy, on_all, patient_shared, reset_calls,
    unhurried, values, with_ttl,
};

const TTL: Duration = Duration::from_secs(10);

fn lockers(nodes: usize) -> (Servers, Locker, Locker) {
    let servers = Servers::start(nodes).unwrap();
    let connect = || patient_shared(servers.tcp_urls());
    let (one, other) = (connect(), connect());
    (servers, one, other)
}

/// Waits until every node has answered the commands that `locker` has sent.
///
/// An extension returns at a quorum, and `flush` waits only for releases. This sends one behind
/// those commands.
fn await_replies(locker: &Locker) {
    locker.lock("barrier").try_acquire().unwrap().release().unwrap();
    assert_eq!(locker.flush(TTL), 0);
}

fn assert_nothing_is_left(servers: &Servers, lockers: [&Locker; 2]) {
    for locker in lockers {
        assert_eq!(locker.flush(TTL), 0);
    }
    let is_left = |server: &Server| !test_support::keys(server).is_empty();
    // Reservations of former waiters also expire, after a short delay.
    let begun = Instant::now();
    while servers.iter().any(is_left) {
        assert!(begun.elapsed() < TTL / 2, "something is left");
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn multi_resource_lock_is_all_or_nothing() {
    let (servers, one, other) = lockers(5);
    let both = one.lock_all(["b", "a", "b"]).try_acquire().unwrap();
    assert!(both.resources().eq([b"a", b"b"]));
    let error = other.lock_all(["b", "c"]).try_acquire().unwrap_err();
    let AcquireError::Contended(attempt) = error else { panic!("{error}") };
    assert!(attempt.taken().all(|(_, resource)| resource == b"b"), "{attempt:?}");
    assert!(attempt.taken().count() >= 3);
    other.lock("c").try_acquire().expect("nothing of it was kept").release().unwrap();
    assert!(other.lock("a").try_acquire().unwrap_err().is_contended());
    both.extend(TTL).unwrap();
    both.release().unwrap();
    other.lock("a").try_acquire().unwrap().release().unwrap();
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn release_one_frees_a_single_resource() {
    let (servers, one, other) = lockers(3);
    let mut all = one.lock_all(["a", "b", "c"]).try_acquire().unwrap();
    all.release_one("b").unwrap();
    assert!(all.resources().eq([b"a", b"c"]));
    let b = other.lock("b").timeout(TTL).acquire().unwrap();
    all.extend(TTL).expect("without the one that is another's");
    assert_eq!(all.release_one("b"), Err(InvalidRequest::NotOneOfSeveral));
    all.release_one("a").unwrap();
    assert_eq!(all.release_one("c"), Err(InvalidRequest::NotOneOfSeveral), "the last");
    all.release().unwrap();
    assert!(b.is_valid());
    drop(b);
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// Covers fault L18.
#[test]
fn multi_resource_lock_is_lost_with_any_of_its_keys() {
    let (servers, one, _) = lockers(3);
    let both = one.lock_all(["a", "b"]).try_acquire().unwrap();
    servers.iter().take(2).for_each(|server| drop(server.command(&["DEL", "b"]).unwrap()));
    assert!(both.extend(TTL).is_err());
    assert!(!both.is_valid());
}

/// Each worker locks two of three resources, in varying order.
///
/// Covers fault L17.
#[test]
fn overlapping_resource_sets_do_not_deadlock() {
    let (servers, one, other) = lockers(3);
    let [a, b, c] = <[Occupancy; 3]>::default();
    let (a, b, c) = (("a", &a), ("b", &b), ("c", &c));
    thread::scope(|scope| {
        for (set, locker) in [([a, b], &one), ([b, c], &other), ([c, a], &one), ([b, a], &other)] {
            scope.spawn(move || {
                for _ in 0..50 {
                    let request = locker.lock_all(set.map(|(name, _)| name));
                    let guard = request.timeout(TTL).acquire().unwrap();
                    set.iter().for_each(|(_, occupancy)| occupancy.hold());
                    guard.release().unwrap();
                }
            });
        }
    });
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn multi_resource_fencing_token_exceeds_every_earlier_token() {
    let (_servers, one, other) = lockers(3);
    let next = |locker: &Locker, set: &[&str]| {
        let request = locker.lock_all(set.iter().copied()).fencing(Fencing::Confirmed);
        let guard = request.timeout(TTL).acquire().unwrap();
        let token = guard.fencing_token().unwrap();
        guard.release().unwrap();
        token
    };
    let alone = |resource| {
        let guard = other.lock(resource).fencing(Fencing::OneRoundTrip).timeout(TTL).acquire();
        guard.unwrap().fencing_token().unwrap()
    };
    let (a, b) = (alone("a"), alone("b"));
    let both = next(&one, &["a", "b"]);
    assert!(both > a && both > b);
    assert!(alone("a") > both && alone("b") > both);
    assert!(next(&other, &["b", "c"]) > both);
}

#[test]
fn readers_share_and_writers_exclude() {
    let (servers, one, other) = lockers(5);
    let read = |locker: &Locker| locker.lock("r").shared().try_acquire();
    let readers = [read(&one).unwrap(), read(&other).unwrap(), read(&one).unwrap()];
    assert!(one.lock("r").try_acquire().unwrap_err().is_contended());
    assert!(readers.iter().all(|reader| reader.extend(TTL).is_ok()));
    readers.into_iter().for_each(|reader| reader.release().unwrap());
    let writer = other.lock("r").try_acquire().unwrap();
    assert!(read(&one).unwrap_err().is_contended());
    writer.release().unwrap();
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// The readers overlap continuously, so the writer needs its writer intent to get in.
///
/// Covers fault L16.
#[test]
fn overlapping_readers_do_not_starve_a_writer() {
    let (servers, one, other) = lockers(3);
    let is_over = std::sync::atomic::AtomicBool::new(false);
    let data = RwLock::new(());
    let writes = thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    let reader = one.lock("r").shared().timeout(TTL).acquire().unwrap();
                    let reading = data.try_read().expect("no writer holds the lock");
                    thread::sleep(Duration::from_millis(20));
                    drop((reading, reader));
                }
            });
        }
        thread::sleep(Duration::from_millis(50));
        // The writer has its own thread, so that the readers also stop if it panics.
        let writer = scope.spawn(|| {
            for _ in 0..5 {
                let writer = other.lock("r").timeout(TTL).acquire().unwrap();
                assert!(data.try_write().is_ok(), "a reader holds the lock");
                writer.release().unwrap();
            }
        });
        let writes = writer.join();
        is_over.store(true, std::sync::atomic::Ordering::Relaxed);
        writes
    });
    writes.unwrap();
    thread::sleep(Duration::from_millis(500)); // Let the last writer intent expire.
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn writer_downgrades_to_a_reader() {
    let (_servers, one, other) = lockers(3);
    let fenced = |locker: &Locker| locker.lock("r").fencing(Fencing::Confirmed);
    let mut writer = fenced(&one).keep_alive(KeepAlive::default()).try_acquire().unwrap();
    assert!(fenced(&other).shared().try_acquire().is_err());
    writer.downgrade(TTL).unwrap();
    let reader = fenced(&other).shared().try_acquire().unwrap();
    assert!(reader.fencing_token() > writer.fencing_token());
    assert!(fenced(&other).try_acquire().unwrap_err().is_contended());
    writer.extend(TTL).unwrap();
    writer.release().unwrap();
    reader.release().unwrap();
}

/// Recreating a deleted or expired counter would leave a key without a TTL.
#[test]
fn downgrade_does_not_recreate_a_deleted_counter() {
    let (servers, one, other) = lockers(3);
    let mut writer = one.lock("r").fencing(Fencing::Confirmed).try_acquire().unwrap();
    on_all(&servers, &["DEL", "r:fencing-counter"]);
    writer.downgrade(TTL).unwrap();
    writer.release().unwrap();
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn semaphore_limits_the_number_of_holders() {
    let (servers, one, other) = lockers(5);
    let ask = |locker: &Locker| locker.semaphore("s", 3).try_acquire();
    let mut permits = vec![ask(&one).unwrap(), ask(&other).unwrap(), ask(&one).unwrap()];
    assert!(ask(&other).unwrap_err().is_contended());
    permits[0].extend(TTL).unwrap();
    permits.remove(1).release().unwrap();
    permits.push(ask(&other).unwrap());
    assert!(one.lock("s").try_acquire().unwrap_err().is_contended());
    drop(permits);
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// The token is sufficient. The adopter need not know the number of permits.
#[test]
fn permits_readers_and_multi_resource_locks_can_be_adopted() {
    let (servers, one, other) = lockers(3);
    let ask = || one.semaphore("s", 2).try_acquire().unwrap();
    let (permit, _second) = (ask(), ask());
    // Without the flush, a slow node could grant a lock after the adopter has released it.
    let detach = |guard: LockGuard| {
        let token = guard.into_token();
        assert_eq!(one.flush(TTL), 0);
        token
    };
    let permit = other.semaphore("s", 1).adopt(&detach(permit)).unwrap();
    assert!(other.semaphore("s", 2).try_acquire().unwrap_err().is_contended());
    permit.release().unwrap();

    let reader = one.lock("r").shared().try_acquire().unwrap();
    let reader = other.lock("r").shared().adopt(&detach(reader)).unwrap();
    let both = detach(one.lock_all(["a", "b"]).try_acquire().unwrap());
    let mut both = other.lock_all(["b", "a"]).adopt(&both).unwrap();
    both.release_one("a").unwrap();
    one.lock("a").timeout(TTL).acquire().unwrap().release().unwrap();
    assert!(one.lock("b").try_acquire().is_err() && one.lock("r").try_acquire().is_err());
    one.lock("r").shared().release(reader.token()).unwrap();
    drop((reader, both, _second));
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// A guard's operations run in order, even if a local waiter wants the same resources.
#[test]
fn handoff_after_release_one_locks_every_resource() {
    let (servers, one, other) = lockers(3);
    for _ in 0..5 {
        let mut both = one.lock_all(["a", "b"]).ttl(TTL).acquire().unwrap();
        let waits = one.lock_all(["a", "b"]).timeout(TTL).acquire_async();
        thread::sleep(Duration::from_millis(20));
        both.release_one("a").unwrap();
        drop(both);
        let second = block_on(waits).unwrap();
        assert_eq!(one.flush(TTL), 0);
        assert!(other.lock("a").try_acquire().unwrap_err().is_contended());
        drop(second);
    }
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn multi_resource_waiter_is_woken_after_a_partial_release() {
    let servers = Servers::start(3).unwrap();
    // Neither an expiry nor a recheck may make up for a missed wake-up.
    let one = unhurried().nodes(servers.tcp_urls()).recheck(TTL * 60).connect().unwrap();
    let request = one.lock_all(["a", "b"]).ttl(TTL * 60).timeout(TTL * 6);
    let b = Occupancy::default();
    let first = request.clone().acquire().unwrap();
    let begun = Instant::now();
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut both = request.clone().acquire().unwrap();
                b.hold_for(ms(20));
                both.release_one("a").unwrap();
                b.hold_for(ms(20));
            });
        }
        thread::sleep(Duration::from_millis(100));
        drop(first);
    });
    assert!(begun.elapsed() < TTL);
}

/// Covers fault L19.
#[test]
fn contended_permits_never_exceed_the_limit() {
    let (servers, one, other) = lockers(3);
    let held = std::sync::atomic::AtomicUsize::new(0);
    thread::scope(|scope| {
        for locker in [&one, &other, &one, &other, &one, &other] {
            let held = &held;
            scope.spawn(move || {
                for _ in 0..20 {
                    let permit = locker.semaphore("s", 2).timeout(TTL).acquire().unwrap();
                    assert!(held.fetch_add(1, std::sync::atomic::Ordering::SeqCst) < 2);
                    thread::sleep(Duration::from_millis(1));
                    held.fetch_sub(1, std::sync::atomic::Ordering::SeqCst);
                    drop(permit);
                }
            });
        }
    });
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// A waiter that times out leaves its reservation on the nodes.
#[test]
fn abandoned_permit_reservation_expires_soon() {
    let servers = Servers::start(3).unwrap();
    let [one, other] = [(); 2].map(|()| Locker::connect(servers.tcp_urls()).unwrap());
    let semaphore = |locker: &Locker| locker.semaphore("s", 2).ttl(TTL * 6);
    let (first, _second) = (semaphore(&one).try_acquire().unwrap(), semaphore(&one).try_acquire());
    let gives_up = semaphore(&other).timeout(Duration::from_millis(300)).acquire();
    assert!(gives_up.is_err());
    first.release().unwrap();
    let third = Locker::connect(servers.tcp_urls()).unwrap();
    let begun = Instant::now();
    drop(semaphore(&third).timeout(TTL * 2).acquire().unwrap());
    assert!(begun.elapsed() < TTL);
}

/// The server clock advances during a script, so a key can outlive all of its entries.
#[test]
fn key_is_deleted_with_its_last_holder() {
    let (servers, one, other) = lockers(1);
    let ask = |locker: &Locker| locker.semaphore("s", 2).ttl(TTL).try_acquire().unwrap();
    let (first, second) = (ask(&one), ask(&other));
    second.release().unwrap();
    let server = servers.iter().next().unwrap();
    let waited = format!("\nw 1 1 {}", "0".repeat(40));
    server.command(&["APPEND", "s", &waited]).unwrap();
    server.command(&["PEXPIRE", "s", "20000"]).unwrap();
    first.release().unwrap();
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn slots_are_interchangeable_numbered_locks() {
    let (servers, one, other) = lockers(3);
    let ask = |locker: &Locker| locker.slots("s", 3).fencing(Fencing::OneRoundTrip).try_acquire();
    let mut slots = vec![ask(&one).unwrap(), ask(&other).unwrap(), ask(&one).unwrap()];
    slots.sort_by_key(|guard| guard.slot());
    assert!(slots.iter().map(|guard| guard.resource()).eq([b"s:0", b"s:1", b"s:2"]));
    assert!(slots.iter().all(|guard| guard.fencing_token().is_some()));
    assert!(ask(&other).unwrap_err().is_contended());
    assert!(one.lock("s:1").try_acquire().unwrap_err().is_contended());
    slots.remove(1).release().unwrap();
    slots.push(ask(&other).unwrap());
    assert_eq!(slots[2].slot(), Some(1));
    let token = slots.pop().unwrap().into_token();
    one.slots("s", 3).release(&token).unwrap();
    slots.push(ask(&other).unwrap());
    thread::scope(|scope| {
        let waits = scope.spawn(|| other.slots("s", 3).timeout(TTL).acquire().unwrap().slot());
        thread::sleep(Duration::from_millis(50));
        slots.remove(0).release().unwrap();
        assert_eq!(waits.join().unwrap(), Some(0));
    });
    slots.into_iter().for_each(|slot| slot.release().unwrap());
    drop((one, other));
    assert!(values(&servers, "s:0").iter().all(Option::is_none));
}

#[test]
fn contended_slots_serve_every_waiter() {
    let (_servers, one, other) = lockers(3);
    // Two slots with one holder each imply the limit of two.
    let slots = &<[Occupancy; 2]>::default();
    thread::scope(|scope| {
        for locker in [&one, &other, &one, &other] {
            scope.spawn(move || {
                for _ in 0..20 {
                    let slot = locker.slots("s", 2).timeout(TTL).acquire().unwrap();
                    let index = [b"s:0", b"s:1"].iter().position(|name| *name == slot.resource());
                    slots[index.expect("one of the two slots")].hold_for(ms(1));
                    slot.release().unwrap();
                }
            });
        }
    });
}

#[test]
fn invalid_requests_are_rejected() {
    let (_servers, one, _) = lockers(1);
    let refused = |result: Result<LockGuard, AcquireError>| match result {
        Err(AcquireError::InvalidRequest(invalid)) => invalid,
        other => panic!("{other:?}"),
    };
    let names = (0..257).map(|name| name.to_string());
    for (request, invalid) in [
        (one.lock_all([""; 0]), InvalidRequest::EmptyResource),
        (one.lock_all(["a", ""]), InvalidRequest::EmptyResource),
        (one.lock_all(names), InvalidRequest::TooManyResources(257)),
        (one.lock_all(["a", "b"]).shared(), InvalidRequest::NotShared),
        (one.semaphore("s", 0), InvalidRequest::Permits(0)),
        (one.slots("s", 0), InvalidRequest::Slots(0)),
        (one.slots("", 2), InvalidRequest::EmptyResource),
        (one.slots("s", 17), InvalidRequest::Slots(17)),
        (one.semaphore("s", 101), InvalidRequest::Permits(101)),
        (one.semaphore("s", 1).fencing(Fencing::Confirmed), InvalidRequest::FencedPermit),
    ] {
        assert_eq!(refused(request.try_acquire()), invalid);
    }
    assert_eq!(one.lock("r").shared().campaign().unwrap_err(), InvalidRequest::NotShared);
}

#[test]
fn local_locker_supports_multi_resource_shared_and_semaphore_locks() {
    let servers = Servers::start(3).unwrap();
    let connect = || with_ttl().nodes(servers.tcp_urls()).connect_local().unwrap();
    let (one, other) = (connect(), connect());
    let mut both = one.lock_all(["a", "b"]).try_acquire().unwrap();
    both.release_one("a").unwrap();
    let mut writer = other.lock("a").timeout(TTL).acquire().unwrap();
    writer.downgrade(TTL).unwrap();
    let reader = one.lock("a").shared().try_acquire().unwrap();
    let permit = one.semaphore("s", 1).try_acquire().unwrap();
    assert!(other.semaphore("s", 1).try_acquire().unwrap_err().is_contended());
    drop((reader, permit, both));
    writer.release().unwrap();
    assert_eq!((one.flush(TTL), other.flush(TTL)), (0, 0));
    assert!(["a", "b", "s"].iter().all(|key| values(&servers, key) == [None, None, None]));
}

/// The script is loaded once, and no concurrent request fails while it is being loaded.
#[test]
fn concurrent_first_uses_of_a_script_need_no_eval() {
    let (servers, one, _) = lockers(3);
    reset_calls(&servers);
    let requests = (0..1000).map(|i| one.lock(format!("r{i}")).shared().try_acquire_async());
    let waiting: Vec<_> = requests.collect();
    let _guards: Vec<_> = waiting.into_iter().map(|request| block_on(request).unwrap()).collect();
    assert_eq!(calls(&servers[0], "eval"), 0);
}

#[test]
fn different_number_of_permits_is_reported() {
    let (servers, one, other) = lockers(3);
    let first = one.semaphore("s", 2).try_acquire().unwrap();
    let second = one.semaphore("s", 2).try_acquire().unwrap();
    assert_eq!(second.attempt().permit_mismatch(), None);
    second.extend(TTL).unwrap();
    first.release().unwrap();
    assert_eq!(one.flush(TTL), 0);

    let refused = other.semaphore("s", 1).try_acquire().unwrap_err();
    assert!(refused.is_contended(), "{refused}");
    assert_eq!(refused.attempt().unwrap().permit_mismatch(), Some(2));
    let admitted = other.semaphore("s", 100).try_acquire().unwrap();
    assert_eq!(admitted.attempt().permit_mismatch(), Some(2));
    second.release().unwrap();
    admitted.release().unwrap();

    let alone = other.semaphore("s", 5).try_acquire().unwrap();
    assert_eq!(alone.attempt().permit_mismatch(), None);
    alone.release().unwrap();
    assert_eq!([&one, &other].map(|locker| locker.stats().unwrap().permit_mismatches), [0, 2]);
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// The permits with the smaller number are repaired last, when the others already exceed it.
#[test]
fn permits_survive_a_change_of_their_number() {
    for limits in [&[2, 2, 6, 6, 6, 6][..], &[4, 5, 5, 5, 5]] {
        let (servers, one, other) = lockers(3);
        let acquire = |limit: &u32| one.semaphore("s", *limit).try_acquire().unwrap();
        let guards: Vec<_> = limits.iter().map(acquire).collect();
        let extend_all = || {
            for guard in guards.iter().rev().cycle().take(4 * guards.len()) {
                guard.extend(TTL).unwrap();
                await_replies(&one);
            }
        };
        extend_all();
        for server in servers.iter() {
            server.command(&["DEL", "s"]).unwrap();
            extend_all();
            let list = server.get("s").unwrap().unwrap();
            assert_eq!(list.matches("\np ").count(), limits.len(), "{list}");
        }
        for limit in limits {
            assert!(other.semaphore("s", *limit).try_acquire().unwrap_err().is_contended());
        }
        guards.into_iter().for_each(|guard| guard.release().unwrap());
        assert_nothing_is_left(&servers, [&one, &other]);
    }
}

#[test]
fn slots_survive_a_change_of_their_number() {
    let (servers, one, other) = lockers(3);
    let acquire = |slots| one.slots("s", slots).try_acquire().unwrap();
    let guards = [2, 2, 4, 4].map(acquire);
    for server in servers.iter() {
        await_replies(&one);
        server.command(&["FLUSHALL"]).unwrap();
        for guard in guards.iter().cycle().take(4 * guards.len()) {
            guard.extend(TTL).unwrap();
            await_replies(&one);
        }
    }
    for slots in [2, 4] {
        assert!(other.slots("s", slots).try_acquire().unwrap_err().is_contended());
    }
    let [low, _other_low, high, _other_high] = guards;
    high.release().unwrap();
    assert_eq!(one.flush(TTL), 0);
    assert!(other.slots("s", 2).try_acquire().unwrap_err().is_contended());
    let freed = low.slot();
    low.release().unwrap();
    assert_eq!(one.flush(TTL), 0);
    assert_eq!(other.slots("s", 2).try_acquire().unwrap().slot(), freed);
}

/// The adopter of a permit may not know the number of permits, so it must not store its guess.
#[test]
fn repair_stores_the_number_of_permits_if_it_is_known() {
    let (servers, one, other) = lockers(3);
    let entry_after_repair = |guard: &LockGuard, locker: &Locker| {
        assert_eq!(locker.flush(TTL), 0);
        servers[0].command(&["DEL", "s"]).unwrap();
        let begun = Instant::now();
        loop {
            guard.extend(TTL).unwrap();
            if let Some(value) = servers[0].get("s").unwrap() {
                return value;
            }
            assert!(begun.elapsed() < TTL, "the entry was not repaired");
        }
    };
    let guard = one.semaphore("s", 3).try_acquire().unwrap();
    assert!(entry_after_repair(&guard, &one).ends_with(" limit 3"));
    let token = guard.into_token();
    let adopted = other.semaphore("s", 1).adopt(&token).unwrap();
    assert_eq!(adopted.attempt().permit_mismatch(), None);
    assert!(entry_after_repair(&adopted, &other).ends_with(" limit 3"));

    adopted.into_token();
    assert_eq!(other.flush(TTL), 0);
    for server in servers.iter() {
        let old_format = server.get("s").unwrap().unwrap().replace(" limit 3", "");
        server.command(&["SET", "s", &old_format, "EX", "600"]).unwrap();
    }
    let adopted = other.semaphore("s", 1).adopt(&token).unwrap();
    assert!(entry_after_repair(&adopted, &other).ends_with(&labelled(token)));
}

#[test]
fn reservation_refuses_every_new_permit() {
    let (servers, one, _) = lockers(1);
    let list = format!("permits:1\nw 9999999999999 1 {}", "0".repeat(40));
    servers[0].command(&["SET", "s", &list]).unwrap();
    assert!(one.semaphore("s", 2).try_acquire().unwrap_err().is_contended());
}
