//! `Locker` on real servers: threads, futures, keep-alive, the lost signal, load and statistics.

use std::{
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Builder, ExtendError, InvalidRequest, KeepAlive, LockGuard, Locker, LostReason,
    testing::{Cluster, Servers},
};
use test_support::{
    block_on, eventually, ms,
    occupancy::Occupancy,
    patient_shared, polled_once, proxies,
    proxy::{Plan, Proxy},
    secs, size, values,
};

fn connect(servers: &Servers) -> Locker {
    patient_shared(servers.tcp_urls())
}

#[test]
fn handles_and_futures_are_send() {
    fn goes_anywhere<T: Send + Sync + 'static>() {}
    goes_anywhere::<Locker>();
    goes_anywhere::<LockGuard>();
    goes_anywhere::<quorlock::LostSignal>();
    fn is_sent<T: Send + 'static>() {}
    is_sent::<quorlock::Acquire>();
    is_sent::<quorlock::Extend>();
    is_sent::<quorlock::Release>();
    is_sent::<quorlock::Lost>();
}

#[test]
fn lock_is_exclusive_across_threads() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let occupancy = Occupancy::default();
    let rounds = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..8 {
            let (locker, occupancy, rounds) = (locker.clone(), &occupancy, &rounds);
            scope.spawn(move || {
                for _ in 0..10 {
                    let guard = locker.lock("r").timeout(secs(60)).acquire().unwrap();
                    occupancy.hold_for(ms(1));
                    rounds.fetch_add(1, Ordering::SeqCst);
                    guard.release().unwrap();
                }
            });
        }
    });
    assert_eq!(rounds.into_inner(), 80);
    locker.close(secs(60)).unwrap();
}

#[test]
fn dropped_acquire_future_leaves_no_keys() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    // A key that is left behind must not expire during the test.
    let request = || locker.lock("r").ttl(secs(3600));
    for i in 0..200 {
        let mut acquire = pin!(request().acquire_async());
        if i % 2 == 0 {
            let poll = acquire.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(!matches!(poll, Poll::Ready(Err(_))), "{poll:?}");
        }
        if i % 3 == 0 {
            thread::sleep(Duration::from_micros(50 * i));
        }
    }
    let holder = request().timeout(secs(60)).acquire().unwrap();
    // Drop a waiter that is certain to be pending.
    polled_once(request().timeout(secs(60)).acquire_async());
    holder.release().unwrap();
    locker.close(secs(60)).unwrap();
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

/// Each of many simultaneous failures must reach its own request.
#[test]
fn simultaneous_failures_complete_every_request() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    eventually("the connections are gone", || {
        locker.stats().unwrap().nodes.iter().filter(|node| node.ready).count() == 1
    });
    let acquires: Vec<_> =
        (0..500).map(|i| locker.lock(format!("r{i}")).try_acquire_async()).collect();
    for acquire in acquires {
        assert!(matches!(block_on(acquire), Err(AcquireError::NoQuorum(_))));
    }
    locker.close(secs(60)).unwrap();
}

// Keep-alive and loss.

#[test]
fn keep_alive_extends_up_to_the_maximum_hold() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let request = || locker.lock("r").ttl(secs(3));
    let extended = || locker.stats().unwrap().extended;
    let guard = request().keep_alive(KeepAlive::default()).try_acquire().unwrap();
    // Extensions are a third of the TTL apart, so the lock would have expired without them.
    eventually("it is extended again and again", || extended() == 4);
    assert!(guard.is_valid());
    guard.release().unwrap();

    let at_most = secs(4);
    let bounded = KeepAlive::default().at_most(at_most);
    let guard = request().keep_alive(bounded).try_acquire().unwrap();
    let taken = Instant::now();
    let signal = guard.lost_signal();
    while !signal.is_lost() {
        let (held, validity) = (taken.elapsed(), guard.validity());
        assert!(validity.is_zero() || held + validity <= at_most, "{held:?} and {validity:?}");
        thread::sleep(ms(5));
    }
    assert_eq!(signal.reason(), Some(LostReason::NotExtended));
    assert!(extended() > 4, "not with its first ttl");
    let short = KeepAlive::default().at_most(secs(1));
    let guard = locker.lock("cut").ttl(secs(60)).keep_alive(short).try_acquire().unwrap();
    assert!(guard.validity() < secs(1), "{guard:?}");
    drop(guard);
    let error = request().keep_alive(KeepAlive::default().every(secs(3))).try_acquire();
    assert!(matches!(
        error.unwrap_err(),
        AcquireError::InvalidRequest(InvalidRequest::KeepAlive(_))
    ));
}

#[test]
fn guard_reports_keep_alive_status() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let request = locker.lock("r").ttl(secs(600)).keep_alive(KeepAlive::default().every(ms(50)));
    let guard = request.try_acquire().unwrap();
    eventually("it is extended", || guard.extended_ago().is_some());
    assert!(guard.failed_extension().is_none());
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    eventually("an extension fails", || guard.failed_extension().is_some());
    assert!(guard.is_valid() && guard.extended_ago().is_some());
    // A deleted key would be written back.
    servers[2].command(&["SET", "r", "other"]).unwrap();
    eventually("it says what the nodes say now", || {
        let attempt = guard.failed_extension().unwrap();
        (attempt.refused(), attempt.failed()) == (1, 2)
    });
}

#[test]
fn lost_signal_fires_when_nodes_are_silent() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
    let guard = request.try_acquire().unwrap();
    let signal = guard.lost_signal();
    assert!(!signal.is_lost());
    for server in servers.iter() {
        server.pause().unwrap();
    }
    assert_eq!(signal.wait(), LostReason::NotExtended);
    eventually("it expires", || !guard.is_valid());
    assert_eq!(block_on(signal.lost()), LostReason::NotExtended);
    assert!(matches!(guard.extend(secs(1)), Err(ExtendError::Expired)));
    for server in servers.iter() {
        server.resume().unwrap();
    }
}

#[test]
fn lost_signal_fires_early_when_a_quorum_denies_the_lock() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let request = locker.lock("r").ttl(secs(600)).keep_alive(KeepAlive::default().every(ms(50)));
    let guard = request.try_acquire().unwrap();
    for server in servers.iter() {
        server.command(&["FLUSHALL"]).unwrap();
    }
    let signal = guard.lost_signal();
    assert_eq!(block_on(signal.lost()), LostReason::Refused);
    assert!(!guard.is_valid());
}

#[test]
fn release_fires_the_lost_signal() {
    let servers = Servers::start(1).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    let signal = guard.lost_signal();
    assert_eq!(signal.wait_until(Instant::now() + ms(20)), None);
    guard.release().unwrap();
    assert_eq!(signal.reason(), Some(LostReason::Released));
}

/// Later locks on the same thread reuse memory, which must not change an old signal.
#[test]
fn lost_signal_is_unaffected_by_later_locks() {
    let cluster = Cluster::new(3);
    let locker = Locker::connect(cluster.urls()).unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    assert!(locker.lose("r"));
    let lost = guard.lost_signal();
    drop(guard);
    let released = locker.lock("r").try_acquire().unwrap().lost_signal();
    for i in 0..1000 {
        let name = i.to_string();
        let guard = locker.lock(&name).try_acquire().unwrap();
        assert_eq!((guard.resource(), guard.lost_signal().reason()), (name.as_bytes(), None));
        drop(locker.lock(&name).timeout(secs(60)).acquire_async());
        assert_eq!(lost.reason(), Some(LostReason::Refused));
        assert_eq!(released.reason(), Some(LostReason::Released));
    }
}

#[test]
fn stalled_extension_does_not_delay_the_lost_signal() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let builder = Builder::new().nodes(proxies.iter().map(Proxy::url)).node_timeout(secs(60));
    let locker = builder.connect().unwrap();
    let request = locker.lock("r").ttl(secs(2)).keep_alive(KeepAlive::default());
    let guard = request.try_acquire().unwrap();
    for proxy in proxies.iter() {
        proxy.set_live(Plan::silent());
    }
    let started = Instant::now();
    assert_eq!(guard.lost_signal().wait(), LostReason::NotExtended);
    assert!(started.elapsed() < secs(30), "half of what the extension is given");
    for proxy in proxies.iter() {
        proxy.set_live(Plan::default());
    }
}

// Load.

#[test]
#[ignore = "long: `make test-all`"]
fn long_thirty_thousand_concurrent_acquires_succeed() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let begin = |i: u32| locker.lock(i.to_string()).ttl(secs(600)).try_acquire_async();
    let begun: Vec<_> = (0..30_000).map(begin).collect();
    let guards: Vec<_> = begun.into_iter().map(|lock| block_on(lock).unwrap()).collect();
    assert_eq!(guards.len(), 30_000);
    let released: Vec<_> = guards.into_iter().map(|guard| guard.release_async()).collect();
    released.into_iter().for_each(|release| block_on(release).unwrap());
    locker.close(secs(30)).unwrap();
    assert!(servers.iter().all(|server| size(server) == 0));
}

/// Each future has its own task, as when callers select over the signal and their work.
#[test]
fn dropped_lost_futures_free_their_wakers() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let guard = locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    let signal = guard.lost_signal();
    let tasks: Vec<_> = (0..10_000).map(|_| polled_once(signal.lost())).collect();
    assert_eq!(tasks.iter().filter(|task| task.strong_count() > 0).count(), 0);
}

// Statistics.

#[test]
fn stats_count_attempts_votes_and_losses() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    assert!(locker.lock("r").try_acquire().is_err());
    guard.extend(secs(5)).unwrap();
    guard.release().unwrap();
    let guard = locker.lock("lost").ttl(secs(2)).without_keep_alive().try_acquire().unwrap();
    assert_eq!(guard.lost_signal().wait(), LostReason::Expired);
    drop(guard);
    let stats = locker.stats().unwrap();
    assert_eq!((stats.attempts, stats.acquired, stats.contended), (3, 2, 1));
    assert_eq!((stats.extended, stats.lost, stats.released), (1, 1, 2));
    assert_eq!((stats.waits.count(), stats.holds.count()), (2, 2));
    assert!(stats.waits.quantile(0.5) < secs(5), "what a node is given");
    let votes: u64 = stats
        .nodes
        .iter()
        .map(|node| node.granted + node.refused + node.not_waited_for + node.unanswered)
        .sum();
    assert_eq!(votes, 9);
    assert!(stats.nodes.iter().all(|node| node.ready && node.last_error.is_none()));

    servers[0].kill().unwrap();
    let guard = locker.lock("lost").ttl(secs(2)).without_keep_alive().try_acquire().unwrap();
    guard.lost_signal().wait();
    eventually("the loss is counted, and why the node is gone", || {
        let stats = locker.stats().unwrap();
        stats.lost == 2 && !stats.nodes[0].ready && stats.nodes[0].last_error.is_some()
    });
    let copy = locker.clone();
    locker.close(ms(100)).ok();
    assert!(copy.stats().is_none());
}
