//! Passing a lock to another process by its token.

use std::sync::atomic::{AtomicBool, Ordering};

use quorlock::{
    AcquireError, InvalidRequest, KeepAlive, Locker, LostReason, ReleaseError, Token,
    testing::Servers,
};
use test_support::{
    all_have, connected, eventually, is_ready, labelled, ms, patient_shared, pttl, secs, unhurried,
    values,
};

/// Returns two fully connected lockers with different labels.
fn two(servers: &Servers) -> [Locker; 2] {
    ["one@here:1", "two@there:2"].map(|label| {
        let locker = unhurried().label(label).nodes(servers.tcp_urls()).connect().unwrap();
        eventually("all are connected", || is_ready(&locker));
        locker
    })
}

#[test]
fn lock_is_adopted_by_a_locker_with_another_label() {
    let servers = Servers::start(3).unwrap();
    let [one, two] = two(&servers);
    let guard = one.lock("r").ttl(secs(60)).keep_alive(KeepAlive::default()).try_acquire().unwrap();
    let signal = guard.lost_signal();
    let token = guard.into_token();
    assert_eq!(signal.reason(), Some(LostReason::Released));
    one.close(secs(60)).unwrap();
    let value = Some(format!("{token} one@here:1"));
    assert_eq!(values(&servers, "r"), [value.clone(), value.clone(), value]);

    let guard = two.lock("r").ttl(secs(600)).adopt(&token).unwrap();
    assert_eq!((guard.token(), guard.resource()), (&token, &b"r"[..]));
    assert!(guard.validity() > secs(500));
    eventually("every node has the new ttl", || servers.iter().all(|at| pttl(at, "r") > 500_000));
    guard.extend(secs(700)).unwrap();
    guard.release().unwrap();
    assert_eq!(two.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    let gone = two.lock("r").adopt(&token).unwrap_err();
    assert!(matches!(gone, AcquireError::NotHeld(_)), "{gone}");
    assert!(gone.to_string().starts_with("no longer held by this token: 0 of 3 nodes granted, "));
}

#[test]
fn wrong_token_neither_adopts_nor_releases() {
    let servers = Servers::start(3).unwrap();
    let [one, two] = two(&servers);
    let guard = one.lock("r").ttl(secs(60)).try_acquire().unwrap();
    all_have(&servers, "r");
    let other: Token = "0".repeat(40).parse().unwrap();
    assert!(matches!(two.lock("r").adopt(&other), Err(AcquireError::NotHeld(_))));
    assert!(matches!(two.lock("r").release(&other), Err(ReleaseError::NotHeld(_))));
    guard.release().unwrap();
}

#[test]
fn dropped_adopt_future_does_not_release_the_lock() {
    let servers = Servers::start(3).unwrap();
    let [one, two] = [(); 2].map(|()| patient_shared(servers.tcp_urls()));
    let token = one.lock("r").ttl(secs(60)).try_acquire().unwrap().into_token();
    assert_eq!(one.flush(secs(60)), 0);
    for _ in 0..50 {
        drop(one.lock("r").ttl(secs(60)).adopt_async(&token));
    }
    // Also drop a future that was granted but never polled.
    let adopting = two.lock("r").ttl(secs(60)).adopt_async(&token);
    eventually("it is granted", || two.stats().unwrap().acquired == 1);
    drop(adopting);
    for locker in [one, two] {
        locker.close(secs(60)).unwrap();
    }
    assert_eq!(values(&servers, "r"), vec![Some(labelled(token)); 3]);
}

#[test]
fn local_locker_detaches_and_adopts() {
    let servers = Servers::start(3).unwrap();
    let (one, two) = (connected(&servers), connected(&servers));
    let token = one.lock("r").ttl(secs(60)).try_acquire().unwrap().into_token();
    drop(one);
    assert_eq!(values(&servers, "r"), vec![Some(labelled(token)); 3]);
    let guard = two.lock("r").adopt(&token).unwrap();
    guard.release().unwrap();
    assert!(matches!(two.lock("r").adopt(&token), Err(AcquireError::NotHeld(_))));
}

#[test]
fn adopt_rejects_an_empty_resource() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let token = "0".repeat(40).parse().unwrap();
    let error = locker.lock("").adopt(&token).unwrap_err();
    assert!(matches!(error, AcquireError::InvalidRequest(InvalidRequest::EmptyResource)));
}

/// Covers adoption by the same and by other lockers, and both release and drop.
#[test]
fn lock_stays_exclusive_across_repeated_adoptions() {
    let servers = Servers::start(3).unwrap();
    let lockers = [(); 3].map(|()| patient_shared(servers.tcp_urls()));
    let is_held = AtomicBool::new(false);
    let rounds = std::env::var("ROUNDS").map_or(60, |rounds| rounds.parse().unwrap());
    let work = |own: usize| {
        for round in own..own + rounds {
            let ttl = secs([1, 20][round % 2]);
            let request = |locker: &Locker| locker.lock("r").ttl(ttl).timeout(secs(60));
            let keep = KeepAlive::default();
            let mut guard = request(&lockers[own]).keep_alive(keep).acquire().unwrap();
            assert!(!is_held.swap(true, Ordering::SeqCst), "two holders");
            for next in 0..round % 4 {
                let token = guard.into_token();
                let next = &lockers[(own + next) % 3];
                drop(next.lock("r").ttl(secs(20)).adopt_async(&token));
                guard = next.lock("r").ttl(ttl).keep_alive(keep).adopt(&token).unwrap();
            }
            guard.at_least(ms([0, 0, 3][round % 3])).unwrap();
            assert!(is_held.swap(false, Ordering::SeqCst));
            match round % 5 {
                0 => guard.release().unwrap(),
                _ => drop(guard),
            }
        }
    };
    std::thread::scope(|scope| (0..3).for_each(|own| drop(scope.spawn(move || work(own)))));
    for locker in lockers {
        assert_eq!(locker.flush(secs(60)), 0);
    }
}

#[test]
fn release_by_token_rejects_invalid_resources() {
    let servers = Servers::start(1).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let token = "0".repeat(40).parse().unwrap();
    for (request, expected) in [
        (locker.lock(""), InvalidRequest::EmptyResource),
        (locker.lock("r".repeat(4097)), InvalidRequest::ResourceTooLong(4097)),
        (locker.semaphore("r:fencing-counter", 1), InvalidRequest::ResourceReserved),
        (locker.lock_all([""; 0]), InvalidRequest::EmptyResource),
        (locker.lock_all((0..257).map(|it| it.to_string())), InvalidRequest::TooManyResources(257)),
        (locker.lock_all(["a", "b"]).shared(), InvalidRequest::NotShared),
        (locker.slots("r", 17), InvalidRequest::Slots(17)),
    ] {
        assert_eq!(request.release(&token).unwrap_err().to_string(), expected.to_string());
    }
    assert_eq!(locker.stats().unwrap().released, 0);
}

/// No node lists all three holders, so only the number in the entry shows that they fit.
#[test]
fn permit_is_adopted_without_its_count_if_each_node_lacks_a_holder() {
    let servers = Servers::start(3).unwrap();
    let [one, two] = two(&servers);
    let acquire = || one.semaphore("s", 3).ttl(secs(600)).acquire().unwrap().into_token();
    let tokens = [acquire(), acquire(), acquire()];
    assert_eq!(one.flush(secs(60)), 0);
    for (server, token) in servers.iter().zip(&tokens) {
        let list = server.get("s").unwrap().unwrap();
        let others: Vec<_> = list.lines().filter(|line| !line.contains(token.as_str())).collect();
        server.command(&["SET", "s", &others.join("\n"), "EX", "600"]).unwrap();
    }
    let adopt = |token| two.semaphore("s", 1).ttl(secs(600)).adopt(token).unwrap();
    let guards = tokens.each_ref().map(adopt);
    assert!(guards.iter().all(|guard| guard.attempt().permit_mismatch().is_none()));
    assert!(one.semaphore("s", 3).try_acquire().unwrap_err().is_contended());
}
