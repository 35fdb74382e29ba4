//! `LocalLocker` on real servers: normal operation and errors.

use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Drift, ExtendError, Fencing, InvalidRequest, ReleaseError, RetryPolicy, Token,
    testing::Servers,
};
use test_support::{
    all_have, connected, connected_by, eventually, features, labelled, ms, proxies,
    proxy::{Plan, Proxy},
    secs, unhurried, values,
};

// Basic operations.

/// Without TCP keepalive, a firewall could drop all idle connections at once.
#[test]
#[cfg(target_os = "linux")]
fn idle_connections_use_tcp_keepalive() {
    let servers = Servers::start(3).unwrap();
    let _locker = connected(&servers);
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    for server in servers.iter() {
        let to_it = format!("0100007F:{:04X}", server.port());
        let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows.find(|row| row[2] == to_it && row[3] == "01").expect("a connection");
        assert!(row[5].starts_with("02:"), "a timer that keeps it alive: {row:?}");
    }
}

#[test]
fn connects_by_unix_socket_ipv6_and_host_name() {
    let servers = Servers::start(3).unwrap();
    let urls = [
        servers[0].unix_url(),
        format!("redis://[::1]:{}", servers[1].port()),
        format!("redis://localhost:{}", servers[2].port()),
    ];
    let locker = unhurried().nodes(urls).connect_local().unwrap();
    // Name resolution runs on a thread, so the third node may connect later.
    eventually("all nodes vote", || {
        let guard = locker.lock("r").try_acquire().unwrap();
        let value = labelled(guard.token());
        guard.extend(secs(5)).unwrap();
        locker.flush(ms(1));
        values(&servers, "r") == vec![Some(value); 3]
    });
}

#[test]
fn second_locker_is_refused_until_the_release() {
    let servers = Servers::start(3).unwrap();
    let (ours, theirs) = (connected(&servers), connected(&servers));
    let guard = ours.lock("r").ttl(secs(3600)).try_acquire().unwrap();
    let AcquireError::Contended(attempt) = theirs.lock("r").try_acquire().unwrap_err() else {
        panic!()
    };
    assert!(attempt.refused() >= 2 && attempt.failed() == 0);

    let error = theirs.lock("r").timeout(secs(2)).acquire().unwrap_err();
    assert!(error.is_contended() && matches!(error, AcquireError::DeadlineExceeded(Some(_))));

    // Each call returns at a quorum, so the third node may still be behind.
    theirs.flush(secs(60));
    guard.release().unwrap();
    ours.flush(secs(60));
    let guard = theirs.lock("r").deadline(Instant::now() + secs(60)).acquire().unwrap();
    assert_eq!(values(&servers, "r").iter().flatten().collect::<HashSet<_>>().len(), 1);
    drop(guard);
}

#[test]
fn guards_are_independent() {
    let servers = Servers::start(3).unwrap();
    let locker = connected(&servers);
    let guards: Vec<_> = (0..100)
        .map(|i| locker.lock(format!("r{i}")).ttl(secs(60)).try_acquire().unwrap())
        .collect();
    let tokens: HashSet<_> = guards.iter().map(|guard| guard.token().to_string()).collect();
    assert_eq!(tokens.len(), 100);
    for (i, guard) in guards.into_iter().enumerate().rev() {
        let stays = i % 2 == 0;
        if stays {
            guard.extend(secs(60)).unwrap();
            std::mem::forget(guard);
        } else {
            guard.release().unwrap();
        }
        locker.flush(secs(60));
        assert!(values(&servers, &format!("r{i}")).iter().all(|value| value.is_some() == stays));
    }
}

/// Covers fault L4.
#[test]
fn keys_are_prefixed_and_binary_safe() {
    let servers = Servers::start(1).unwrap();
    let builder = unhurried().nodes(servers.tcp_urls()).key_prefix("locks:");
    let locker = builder.connect_local().unwrap();
    let guard = locker.lock("a b").try_acquire().unwrap();
    assert_eq!(servers[0].get("locks:a b").unwrap(), Some(labelled(guard.token())));

    let every_byte: Vec<u8> = (0..=255).collect();
    let guard = locker.lock(&every_byte).try_acquire().unwrap();
    assert!(locker.lock(&every_byte).try_acquire().unwrap_err().is_contended());
    guard.release().unwrap();
    assert!(locker.lock(&every_byte).try_acquire().is_ok());
}

// Requests that are rejected before any I/O.

/// Covers faults L1, L2, L3, L5.
#[test]
fn invalid_requests_are_rejected_without_io() {
    let servers = Servers::start(1).unwrap();
    let locker = connected(&servers);
    let before = locker.io_counts();
    for (ttl, named) in [(Duration::ZERO, "0ns"), (ms(9), "9ms"), (secs(86_401), "86401s")] {
        let error = locker.lock("r").ttl(ttl).try_acquire().unwrap_err();
        assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::Ttl(_))));
        assert!(error.to_string().contains(named), "{error}");
        let error = locker.lock("r").ttl(ttl).acquire().unwrap_err();
        assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::Ttl(_))));
    }
    let error = locker.lock("").try_acquire().unwrap_err();
    assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::EmptyResource)));
    let error = locker.lock(&[b'x'; 4097]).try_acquire().unwrap_err();
    assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::ResourceTooLong(4097))));
    let error = locker.lock("r").ttl(secs(1)).min_validity(secs(1)).try_acquire().unwrap_err();
    assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::MinValidity(_))));
    assert_eq!(locker.io_counts(), before);

    let guard = locker.lock(&[b'x'; 4096]).try_acquire().unwrap();
    let error = guard.extend(ms(5)).unwrap_err();
    assert!(matches!(error, ExtendError::InvalidRequest(InvalidRequest::Ttl(_))));
    guard.release().unwrap();
}

// Validity and timing.

#[test]
fn lock_expires_with_its_validity() {
    let servers = Servers::start(3).unwrap();
    let locker = connected(&servers);
    let guard = locker.lock("r").ttl(ms(500)).timeout(secs(60)).acquire().unwrap();
    eventually("its validity is over", || !guard.is_valid());
    assert_eq!(guard.validity(), Duration::ZERO);
    assert!(matches!(guard.extend(secs(1)), Err(ExtendError::Expired)));
    // The keys outlive the validity slightly.
    let theirs = locker.lock("r").timeout(secs(60)).acquire().unwrap();
    assert!(matches!(guard.release(), Err(ReleaseError::NotHeld(_))));
    locker.flush(secs(60));
    let value = labelled(theirs.token());
    // The new lock may have been granted before the last node's key expired. Redis 5 stores no
    // offer, so that node then reserves the lock for the holder instead of granting it.
    let may_reserve = !features::can(&servers[0], features::HELLO);
    let is_reservation = |value: &str| may_reserve && value.ends_with(Token::NONE.as_str());
    let held = values(&servers, "r");
    assert!(held.iter().flatten().all(|it| *it == value || is_reservation(it)), "{held:?}");
    assert!(held.iter().flatten().filter(|it| **it == value).count() >= 2, "{held:?}");
    theirs.release().unwrap();
    locker.flush(secs(60));
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn extending_a_deleted_lock_fails_with_lost() {
    let servers = Servers::start(3).unwrap();
    let locker = connected(&servers);
    let guard = locker.lock("r").try_acquire().unwrap();
    for server in servers.iter() {
        server.command(&["FLUSHALL"]).unwrap();
    }
    let error = guard.extend(secs(5)).unwrap_err();
    assert!(matches!(error, ExtendError::Lost(_)), "{error}");
    assert!(!guard.is_valid());
    assert_eq!(values(&servers, "r"), [None, None, None], "not created again");
}

#[test]
fn unmet_minimum_validity_fails_with_expired() {
    let servers = Servers::start(3).unwrap();
    let proxies = proxies(&servers);
    let locker = unhurried().nodes(proxies.iter().map(Proxy::url)).connect_local().unwrap();
    for proxy in proxies.iter() {
        proxy.set_live(Plan::delay(ms(20)));
    }
    let request = locker.lock("r").ttl(secs(60)).min_validity(secs(60) - ms(603));
    let error = request.clone().try_acquire().unwrap_err();
    let AcquireError::Expired(attempt) = &error else { panic!("{error:?}") };
    assert!(attempt.granted() >= 2 && attempt.elapsed() >= ms(20));
    let error = request.timeout(secs(2)).acquire().unwrap_err();
    assert!(matches!(error, AcquireError::DeadlineExceeded(Some(_))));
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
}

#[test]
fn drift_is_subtracted_from_the_validity() {
    let servers = Servers::start(1).unwrap();
    let builder = unhurried().nodes(servers.tcp_urls()).drift(Drift::new(500_000, secs(10)));
    let builder = builder.ttl(secs(100));
    let locker = builder.connect_local().unwrap();
    let guard = locker.lock("r").try_acquire().unwrap();
    assert!(guard.validity() <= secs(40) && guard.validity() > secs(30));
}

#[test]
fn retries_use_the_configured_delay() {
    let servers = Servers::start(1).unwrap();
    let holder = connected(&servers).lock("r").ttl(secs(60)).try_acquire().unwrap();
    // With tracking, the waiter would not poll. In the queue, its polls would not be attempts.
    let builder = unhurried().nodes(servers.tcp_urls()).tracking(false).wait_queue(false);
    let locker = builder.retry(RetryPolicy::jittered(ms(20), ms(20))).connect_local().unwrap();
    let error = locker.lock("r").timeout(secs(2)).acquire().unwrap_err();
    let attempts = error.attempt().unwrap().number();
    assert!((2..=101).contains(&attempts), "{attempts}");
    drop(holder);
}

#[test]
fn label_is_stored_after_the_token() {
    let servers = Servers::start(3).unwrap();
    let labelled = connected_by(unhurried().label("me@here:1"), &servers);
    let plain = connected(&servers);
    for fencing in [Fencing::Off, Fencing::Confirmed] {
        let guard = labelled.lock("r").fencing(fencing).ttl(secs(60)).try_acquire().unwrap();
        all_have(&servers, "r");
        let value = format!("{} me@here:1", guard.token());
        assert_eq!(values(&servers, "r"), vec![Some(value); 3]);
        assert!(plain.lock("r").fencing(fencing).try_acquire().unwrap_err().is_contended());
        assert!(guard.extend(secs(100)).unwrap() > secs(90));
        guard.release().unwrap();
        assert_eq!(labelled.flush(secs(60)), 0);
        assert_eq!(values(&servers, "r"), [None, None, None]);
    }
}
