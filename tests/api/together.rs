//! Locks on several resources, locks that are shared, and permits.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Fencing, InvalidRequest, KeepAlive, LocalLocker, LockGuard, Locker,
    testing::{Answer, Server, Servers},
};

use crate::support::{block_on, calls, on_all, patient_shared, reset_calls, values};

const TTL: Duration = Duration::from_secs(10);

fn lockers(nodes: usize) -> (Servers, Locker, Locker) {
    let servers = Servers::start(nodes).unwrap();
    let connect = || patient_shared(servers.tcp_urls());
    let (one, other) = (connect(), connect());
    (servers, one, other)
}

fn assert_nothing_is_left(servers: &Servers, lockers: [&Locker; 2]) {
    for locker in lockers {
        assert_eq!(locker.flush(TTL), 0);
    }
    let is_left = |server: &Server| {
        let Answer::Array(keys) = server.command(&["KEYS", "*"]).unwrap() else { panic!() };
        // What processes leave for each other ends by itself.
        keys.iter().any(|key| !format!("{key:?}").contains(":somebody-waits"))
    };
    // So does what somebody has asked others for while he waited, but in a moment.
    let begun = Instant::now();
    while servers.iter().any(is_left) {
        assert!(begun.elapsed() < TTL / 2, "something is left");
        thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn several_resources_are_had_all_or_none() {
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
fn one_of_several_may_be_given_up_before() {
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

#[test]
fn a_lock_on_several_is_lost_with_one_of_them() {
    let (servers, one, _) = lockers(3);
    let both = one.lock_all(["a", "b"]).try_acquire().unwrap();
    servers.iter().take(2).for_each(|server| drop(server.command(&["DEL", "b"]).unwrap()));
    assert!(both.extend(TTL).is_err());
    assert!(!both.is_valid());
}

/// Each wants two of three, in every order, and nobody waits for who waits.
#[test]
fn sets_that_overlap_do_not_wait_for_each_other() {
    let (servers, one, other) = lockers(3);
    let workers: Vec<_> = [["a", "b"], ["b", "c"], ["c", "a"], ["b", "a"]]
        .into_iter()
        .zip([&one, &other, &one, &other])
        .map(|(set, locker)| {
            let locker = locker.clone();
            thread::spawn(move || {
                for _ in 0..50 {
                    locker.lock_all(set).timeout(TTL).acquire().unwrap().release().unwrap();
                }
            })
        })
        .collect();
    workers.into_iter().for_each(|worker| worker.join().unwrap());
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn several_have_one_fencing_token_above_what_each_had() {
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
fn readers_are_together_and_a_writer_alone() {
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

/// They come one after another and are never all gone: without his wish he would wait for ever.
#[test]
fn a_writer_is_let_in_by_readers_who_never_all_leave() {
    let (servers, one, other) = lockers(3);
    let is_over = std::sync::atomic::AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    let reader = one.lock("r").shared().timeout(TTL).acquire().unwrap();
                    thread::sleep(Duration::from_millis(20));
                    drop(reader);
                }
            });
        }
        thread::sleep(Duration::from_millis(50));
        for _ in 0..5 {
            other.lock("r").timeout(TTL).acquire().unwrap().release().unwrap();
        }
        is_over.store(true, std::sync::atomic::Ordering::Relaxed);
    });
    thread::sleep(Duration::from_millis(500)); // for the last wish
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn a_writer_goes_on_as_a_reader() {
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

/// A counter that was thrown away, or is over, would come back without an end.
#[test]
fn a_writer_who_goes_on_as_a_reader_brings_no_counter_back() {
    let (servers, one, other) = lockers(3);
    let mut writer = one.lock("r").fencing(Fencing::Confirmed).try_acquire().unwrap();
    on_all(&servers, &["DEL", "r:fencing-counter"]);
    writer.downgrade(TTL).unwrap();
    writer.release().unwrap();
    assert_nothing_is_left(&servers, [&one, &other]);
}

#[test]
fn so_many_have_a_permit_and_no_more() {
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

/// Its token is enough. Who takes it over need not know how many permits there are.
#[test]
fn each_goes_on_in_another_process() {
    let (servers, one, other) = lockers(3);
    let ask = || one.semaphore("s", 2).try_acquire().unwrap();
    let (permit, _second) = (ask(), ask());
    let permit = other.semaphore("s", 1).adopt(&permit.into_token()).unwrap();
    assert!(other.semaphore("s", 2).try_acquire().unwrap_err().is_contended());
    permit.release().unwrap();

    let reader = one.lock("r").shared().try_acquire().unwrap();
    let reader = other.lock("r").shared().adopt(&reader.into_token()).unwrap();
    let both = one.lock_all(["a", "b"]).try_acquire().unwrap().into_token();
    let mut both = other.lock_all(["b", "a"]).adopt(&both).unwrap();
    both.release_one("a").unwrap();
    one.lock("a").timeout(TTL).acquire().unwrap().release().unwrap();
    assert!(one.lock("b").try_acquire().is_err() && one.lock("r").try_acquire().is_err());
    one.lock("r").shared().release(reader.token()).unwrap();
    drop((reader, both, _second));
    assert_nothing_is_left(&servers, [&one, &other]);
}

/// All that one guard asks for is done in its order, also where others wait for the same.
#[test]
fn what_was_given_up_of_several_goes_to_nobody_with_the_rest() {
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
fn who_waits_for_several_is_told_though_one_was_given_up_before() {
    let (_servers, one, _) = lockers(3);
    let request = one.lock_all(["a", "b"]).ttl(Duration::from_secs(2)).timeout(TTL * 6);
    let first = request.clone().acquire().unwrap();
    let begun = Instant::now();
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut both = request.clone().acquire().unwrap();
                thread::sleep(Duration::from_millis(20));
                both.release_one("a").unwrap();
                thread::sleep(Duration::from_millis(20));
            });
        }
        thread::sleep(Duration::from_millis(100));
        drop(first);
    });
    assert!(begun.elapsed() < TTL);
}

#[test]
fn permits_go_round() {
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

/// Who gives up at his deadline has asked nodes to keep the next place for him, and tells nobody.
#[test]
fn a_place_that_nobody_wants_any_more_is_free_soon() {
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

/// A server's clock goes on while its script runs, so that a key may end later than whoever is in it.
#[test]
fn a_key_goes_with_the_last_who_is_in_it() {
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
fn slots_are_locks_that_will_do_alike() {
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
fn slots_go_round() {
    let (_servers, one, other) = lockers(3);
    thread::scope(|scope| {
        for locker in [&one, &other, &one, &other] {
            scope.spawn(move || {
                for _ in 0..20 {
                    let slot = locker.slots("s", 2).timeout(TTL).acquire().unwrap();
                    thread::sleep(Duration::from_millis(1));
                    slot.release().unwrap();
                }
            });
        }
    });
}

#[test]
fn what_cannot_be_had_is_refused_before_anything_is_sent() {
    let (_servers, one, _) = lockers(1);
    let refused = |result: Result<LockGuard, AcquireError>| match result {
        Err(AcquireError::InvalidRequest(invalid)) => invalid,
        other => panic!("{other:?}"),
    };
    let names = (0..17).map(|name| name.to_string());
    for (request, invalid) in [
        (one.lock_all([""; 0]), InvalidRequest::EmptyResource),
        (one.lock_all(["a", ""]), InvalidRequest::EmptyResource),
        (one.lock_all(names), InvalidRequest::TooManyResources(17)),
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
fn a_local_locker_has_them_too() {
    let servers = Servers::start(3).unwrap();
    let connect = || LocalLocker::connect(servers.tcp_urls()).unwrap();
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

/// The first of its kind that a server sees, and many of them: its script is sent once, and nobody fails for what others have sent.
#[test]
fn a_thousand_may_ask_at_once_for_what_no_server_has_seen() {
    let (servers, one, _) = lockers(3);
    reset_calls(&servers);
    let requests = (0..1000).map(|i| one.lock(format!("r{i}")).shared().try_acquire_async());
    let waiting: Vec<_> = requests.collect();
    assert!(waiting.into_iter().all(|request| block_on(request).is_ok()));
    assert_eq!(calls(&servers[0], "eval"), 0);
}
