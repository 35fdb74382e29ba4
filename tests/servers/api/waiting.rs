//! Waiting for a lock by notification, on real servers.
//!
//! Most tests set the retry delay, the recheck interval and the holder's TTL to an hour, so a
//! waiter that gets the lock well before its deadline must have been notified. A queued waiter can
//! poll sooner, which `await_silence` detects.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Builder, KeepAlive, LockGuard, Locker, RetryPolicy,
    testing::{Server, Servers},
};
use test_support::{
    all_have, all_vote, block_on, calls, eventually,
    fake::{Act, Command, Fake},
    features::{TRACKING, lacks},
    is_ready, ms,
    occupancy::Occupancy,
    on_all, patient_shared, proxies,
    proxy::{Plan, Proxy},
    reset_calls, secs, unhurried, values,
};

const HOUR: Duration = Duration::from_secs(3600);

/// The timeout of waiters that expect a notification. `eventually` gives up long before it ends.
const LONG: Duration = Duration::from_secs(300);

fn patient(urls: &[String]) -> Builder {
    unhurried().nodes(urls).retry(RetryPolicy::jittered(HOUR, HOUR)).recheck(HOUR)
}

/// Connects to every server and resets the command counts, because a handshake also sends `PTTL`.
fn connect_and_reset(builder: Builder, servers: &[Server]) -> Locker {
    let locker = builder.connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    reset_calls(servers);
    locker
}

/// Waits until every server has run a `PTTL` since its command counts were reset.
#[track_caller]
fn await_ttl_check(servers: &[Server]) {
    eventually("the waiter reads the TTL", || servers.iter().all(|it| calls(it, "pttl") > 0));
}

/// Starts a waiter and returns its thread once its first attempt has been refused.
fn wait_for<'a>(
    scope: &'a thread::Scope<'a, '_>,
    locker: &Locker,
    timeout: Duration,
) -> thread::ScopedJoinHandle<'a, Result<LockGuard, AcquireError>> {
    let refused = |locker: &Locker| locker.stats().unwrap().contended;
    let (before, theirs) = (refused(locker), locker.clone());
    let waiter = scope.spawn(move || theirs.lock("r").timeout(timeout).acquire());
    eventually("it is refused", || refused(locker) > before);
    assert!(!waiter.is_finished());
    waiter
}

/// Waits until the servers have run no command for longer than a queued waiter's polling interval.
#[track_caller]
fn await_silence(servers: &[Server]) {
    let count = || servers.iter().map(asked).sum::<u64>();
    eventually("the waiter does not poll", || {
        let before = count();
        thread::sleep(ms(400));
        count() == before
    });
}

/// Returns the waiter's guard, and asserts that it arrived well before the deadline.
///
/// The caller must rule out the other timers that end a wait: a retry, a recheck and the expiry of
/// the holder's lock.
#[track_caller]
fn await_guard(waiter: thread::ScopedJoinHandle<'_, Result<LockGuard, AcquireError>>) -> LockGuard {
    eventually("the waiter is served", || waiter.is_finished());
    waiter.join().unwrap().unwrap()
}

#[test]
fn release_by_another_locker_wakes_the_waiter() {
    let servers = Servers::start(5).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let (ours, theirs) = (patient_shared(servers.tcp_urls()), patient(&servers.tcp_urls()));
    let theirs = theirs.connect().unwrap();
    for round in 0..7 {
        let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
        thread::scope(|scope| {
            let waiter = wait_for(scope, &theirs, LONG);
            // An immediate release races with the waiter's join instead.
            if round >= 5 {
                await_silence(&servers);
            }
            guard.release().unwrap();
            await_guard(waiter).release().unwrap();
        });
    }
}

#[test]
fn expiry_deletion_and_flushall_wake_the_waiter() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let (ours, theirs) = (patient_shared(servers.tcp_urls()), patient(&servers.tcp_urls()));
    let theirs = theirs.connect().unwrap();
    // Hold the lock on every node. Otherwise the waiter could win before the last deletion, which
    // would then remove its key.
    let hold = |ttl| {
        eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
        // A guard would extend the lock, and write it back.
        ours.lock("r").ttl(ttl).try_acquire().unwrap().into_token();
        assert_eq!(ours.flush(LONG), 0);
        all_have(&servers, "r");
    };
    let till_free = |free: &dyn Fn()| {
        thread::scope(|scope| {
            let waiter = wait_for(scope, &theirs, LONG);
            free();
            await_guard(waiter).release().unwrap();
        });
    };
    hold(secs(5));
    till_free(&|| {});
    for command in [&["DEL", "r"][..], &["FLUSHALL"]] {
        let delete = || servers.iter().for_each(|server| drop(server.command(command).unwrap()));
        hold(HOUR);
        till_free(&delete);
        hold(HOUR);
        till_free(&|| {
            await_silence(&servers);
            delete();
        });
    }
}

/// A `LocalLocker` reads notifications while it waits.
#[test]
fn release_wakes_a_local_locker_waiter() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let ours = patient_shared(servers.tcp_urls());
    let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
    all_have(&servers, "r");
    let theirs = all_vote(patient(&servers.tcp_urls()).connect_local().unwrap(), &servers);
    reset_calls(&servers);
    thread::scope(|scope| {
        let holder = scope.spawn(|| {
            await_ttl_check(&servers);
            await_silence(&servers);
            let free = Instant::now();
            guard.release().unwrap();
            free
        });
        theirs.lock("r").timeout(LONG).acquire().unwrap().release().unwrap();
        let free = holder.join().unwrap();
        assert!(free.elapsed() < LONG / 2, "that was its last chance, at the deadline");
    });
}

/// Returns the number of locker commands that the server ran since its counts were reset.
fn asked(server: &Server) -> u64 {
    ["set", "evalsha", "eval", "pttl", "client|caching", "client|tracking"]
        .map(|command| calls(server, command))
        .iter()
        .sum()
}

/// Covers fault L14.
#[test]
fn waiter_with_tracking_does_not_poll() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let ours = patient_shared(servers.tcp_urls());
    // Without notifications, this locker would retry about fifty times during the test.
    let theirs = connect_and_reset(unhurried().nodes(servers.tcp_urls()).recheck(LONG), &servers);
    let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
    all_have(&servers, "r");
    thread::scope(|scope| {
        let waiter = wait_for(scope, &theirs, LONG);
        await_ttl_check(&servers);
        thread::sleep(secs(1)); // Let late replies arrive.
        reset_calls(&servers);
        thread::sleep(secs(6));
        let asked: Vec<_> = servers.iter().map(asked).collect();
        assert_eq!(asked, [0; 3]);
        guard.release().unwrap();
        await_guard(waiter).release().unwrap();
    });
    assert!(theirs.stats().unwrap().told > 0);
}

/// Each extension by the holder also triggers a notification.
#[test]
fn waiter_checks_the_ttl_once_per_extension() {
    assert_one_check_per_quorum_of_notifications(1);
}

/// A notification that arrives after a check counts towards the next one.
#[test]
fn waiter_checks_three_times_for_two_extensions_at_unequal_distances() {
    assert_one_check_per_quorum_of_notifications(3);
}

fn assert_one_check_per_quorum_of_notifications(nodes: u64) {
    let servers = Servers::start(nodes as usize).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let network = proxies(&servers);
    for (index, proxy) in (0..).zip(network.iter()) {
        proxy.cause(quorlock::testing::Fault::Delay(ms(index * 80))).unwrap();
    }
    let ours = patient_shared(network.urls());
    let theirs = connect_and_reset(unhurried().nodes(servers.tcp_urls()).recheck(LONG), &servers);
    let request = ours.lock("r").ttl(HOUR).keep_alive(KeepAlive::default().every(ms(200)));
    let guard = request.try_acquire().unwrap();
    all_have(&servers, "r");
    thread::scope(|scope| {
        let waiter = wait_for(scope, &theirs, LONG);
        // The window excludes the calls with which the waiter joins the queue.
        let count_after = |extensions| {
            eventually("it is extended", || ours.stats().unwrap().extended >= extensions);
            let scripts = |server| calls(server, "eval") + calls(server, "evalsha");
            (servers.iter().map(scripts).max().unwrap(), ours.stats().unwrap().extended)
        };
        let (first, last) = (count_after(3), count_after(23));
        let extended = last.1 - first.1;
        // Each extension is one script call too.
        let looked = (last.0 - first.0).saturating_sub(extended);
        println!("{looked} checks for {extended} extensions");
        let quorums = extended * nodes / (nodes / 2 + 1);
        assert!(looked <= quorums + 3, "{looked} times for {extended} extensions");
        guard.release().unwrap();
        await_guard(waiter).release().unwrap();
    });
}

/// The fake servers accept `CLIENT TRACKING` but never send notifications.
///
/// Covers fault S17.
#[test]
fn recheck_recovers_from_missing_notifications() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let promise = |command: &Command| match &command[..] {
        [client, name, ..]
            if client == b"CLIENT" && (name == b"TRACKING" || name == b"CACHING") =>
        {
            Act::Reply(b"+OK\r\n".into())
        }
        _ => Act::Forward,
    };
    let fakes: Vec<_> =
        servers.iter().map(|server| Fake::start(server.tcp_url(), promise).unwrap()).collect();
    let urls: Vec<_> = fakes.iter().map(Fake::url).collect();
    let ours = patient_shared(servers.tcp_urls());
    let theirs = unhurried().nodes(&urls).recheck(ms(500)).connect().unwrap();
    eventually("all are connected", || is_ready(&theirs));
    let told_by = |locker: &Locker| {
        let nodes = locker.stats().unwrap().nodes;
        nodes.iter().filter(|node| node.tells).count()
    };
    assert_eq!(told_by(&theirs), 3, "every node promises notifications");
    // Each round may expose only two nodes, because the third node's reply is not awaited.
    for _ in 0..6 {
        let looks = theirs.stats().unwrap().looks;
        let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
        all_have(&servers, "r");
        thread::scope(|scope| {
            let waiter = wait_for(scope, &theirs, LONG);
            // The first checks join the queue and start to track the key.
            eventually("it has rechecked", || {
                theirs.stats().unwrap().looks > looks + 2 || told_by(&theirs) < 2
            });
            // A release would call the waiter through its subscription.
            guard.into_token();
            assert_eq!(ours.flush(LONG), 0);
            on_all(&servers, &["DEL", "r"]);
            await_guard(waiter).release().unwrap();
        });
        eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
    }
    assert!(told_by(&theirs) < 2, "they are relied on");
}

#[test]
fn waiter_without_tracking_polls_after_the_retry_delay_or_sooner_if_queued() {
    let servers = Servers::start(3).unwrap();
    let ours = patient_shared(servers.tcp_urls());
    let deaf = patient(&servers.tcp_urls()).node_timeout(secs(2)).tracking(false);
    let deaf = connect_and_reset(deaf.wait_queue(false), &servers);
    let guard = ours.lock("r").try_acquire().unwrap();
    all_have(&servers, "r");
    thread::scope(|scope| {
        let started = Instant::now();
        let waiter = wait_for(scope, &deaf, secs(6));
        // Every node must report the TTL before the release, or it would report the lock as free.
        await_ttl_check(&servers);
        guard.release().unwrap();
        // The only retry is the final attempt, which ends by the deadline.
        let guard = waiter.join().unwrap().unwrap();
        assert!(started.elapsed() > secs(3), "{:?}", started.elapsed());
        guard.release().unwrap();
    });
    for builder in [unhurried().nodes(servers.tcp_urls()), patient(&servers.tcp_urls())] {
        let often = builder.tracking(false).connect().unwrap();
        let guard = ours.lock("r").ttl(HOUR).timeout(LONG).acquire().unwrap();
        thread::scope(|scope| {
            let waiter = wait_for(scope, &often, LONG);
            guard.release().unwrap();
            await_guard(waiter).release().unwrap();
        });
    }
}

#[test]
fn local_release_serves_the_next_waiter() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers.tcp_urls()).tracking(false).connect().unwrap();
    let (occupancy, started) = (Occupancy::default(), Instant::now());
    thread::scope(|scope| {
        for _ in 0..10 {
            scope.spawn(|| {
                let guard = locker.lock("r").ttl(HOUR).timeout(LONG).acquire().unwrap();
                occupancy.hold_for(ms(1));
                drop(guard);
            });
        }
    });
    assert!(started.elapsed() < LONG / 2, "a waiter was served only at its deadline");
    eventually("the last release arrives", || values(&servers, "r") == [None, None, None]);
}

/// The holder got the lock without entering the wait queue.
#[test]
fn local_release_after_try_acquire_wakes_the_waiter() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers.tcp_urls()).connect().unwrap();
    let guard = locker.lock("r").ttl(HOUR).try_acquire().unwrap();
    thread::scope(|scope| {
        let waiter = wait_for(scope, &locker, LONG);
        guard.release().unwrap();
        await_guard(waiter).release().unwrap();
    });
}

#[test]
fn thousand_local_waiters_send_one_attempt() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let ours = patient_shared(servers.tcp_urls());
    let theirs = patient(&urls).connect().unwrap();
    eventually("all are connected", || is_ready(&theirs));
    let guard = ours.lock("r").try_acquire().unwrap();
    let waiters: Vec<_> =
        (0..1000).map(|_| theirs.lock("r").timeout(LONG).acquire_async()).collect();
    eventually("the first is refused", || theirs.stats().unwrap().contended == 1);
    thread::sleep(ms(100)); // Give any further attempts time to appear.
    let sets = |proxy: &Proxy| {
        let sent = proxy.sent().concat();
        sent.windows(9).filter(|window| window == b"\r\nSET\r\n$1").count()
    };
    let sets: Vec<_> = proxies.iter().map(sets).collect();
    assert_eq!(sets, [1; 3], "one SET to each node");
    drop(waiters);
    guard.release().unwrap();
    theirs.close(secs(5)).unwrap();
    eventually("nothing is left", || values(&servers, "r") == [None, None, None]);
}

/// The release happens while the waiter is disconnected, so the notification is lost.
#[test]
fn waiter_retries_after_reconnecting() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let (ours, theirs) = (Locker::connect(servers.tcp_urls()).unwrap(), patient(&urls));
    let theirs = theirs.connect().unwrap();
    let guard = ours.lock("r").ttl(secs(60)).try_acquire().unwrap();
    thread::scope(|scope| {
        let waiter = wait_for(scope, &theirs, secs(50));
        for proxy in proxies.iter() {
            proxy.refuse();
            proxy.cut_all();
        }
        eventually("all are cut", || theirs.stats().unwrap().nodes.iter().all(|node| !node.ready));
        guard.release().unwrap();
        eventually("it is free", || values(&servers, "r") == [None, None, None]);
        proxies.iter().for_each(|proxy| proxy.admit().unwrap());
        let back = Instant::now();
        waiter.join().unwrap().unwrap().release().unwrap();
        assert!(back.elapsed() < secs(30), "that was its last chance, at the deadline");
    });
}

#[test]
fn queued_waiter_keeps_its_own_deadline() {
    let servers = Servers::start(3).unwrap();
    let locker = patient(&servers.tcp_urls()).connect().unwrap();
    let guard = locker.lock("r").ttl(HOUR).try_acquire().unwrap();
    thread::scope(|scope| {
        let first = wait_for(scope, &locker, LONG);
        let second = locker.lock("r").timeout(ms(200)).acquire();
        assert!(matches!(second, Err(AcquireError::DeadlineExceeded(_))));
        assert!(!first.is_finished());
        guard.release().unwrap();
        await_guard(first).release().unwrap();
    });
}

/// The second waiter takes over when the first is cancelled.
#[test]
fn cancelling_the_first_waiter_promotes_the_next() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let (ours, theirs) = (patient_shared(servers.tcp_urls()), patient(&servers.tcp_urls()));
    let theirs = theirs.connect().unwrap();
    let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
    let refused =
        |times| eventually("it is refused", || theirs.stats().unwrap().contended == times);
    let head = theirs.lock("r").timeout(LONG).acquire_async();
    refused(1);
    let second = theirs.lock("r").timeout(LONG).acquire_async();
    drop(head);
    refused(2);
    await_silence(&servers);
    thread::scope(|scope| {
        let second = scope.spawn(|| block_on(second));
        guard.release().unwrap();
        await_guard(second).release().unwrap();
    });
}

#[test]
fn waiter_survives_dropped_connections() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let ours = patient_shared(servers.tcp_urls());
    let theirs = unhurried().nodes(&urls).recheck(HOUR).connect().unwrap();
    let guard = ours.lock("r").ttl(HOUR).try_acquire().unwrap();
    thread::scope(|scope| {
        let waiter = wait_for(scope, &theirs, LONG);
        for proxy in proxies.iter() {
            proxy.cut_all();
            thread::sleep(ms(30));
            proxy.set(Plan::default());
        }
        guard.release().unwrap();
        await_guard(waiter).release().unwrap();
    });
}
