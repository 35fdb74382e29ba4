//! Real Kvrocks servers, which `make matrix` fetches. `QUORLOCK_KVROCKS` names the program.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use quorlock::{
    Fencing, FindingKind, KeepAlive, KeyState, LockRequest, Locker, Severity,
    testing::{Answer, Data, Server, ServerBuilder, Servers},
};
use test_support::{
    calls, eventually, guarded, info, is_ready,
    kinds::{hold_every_kind, key_of},
    ms, patient_shared, secs, unhurried, values,
};

fn kvrocks() -> ServerBuilder {
    Server::builder().binary(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/kvrocks.sh"))
}

/// Starts a server whose scripts can read undeclared keys, but cannot write them.
fn strict_kvrocks() -> Server {
    let server = kvrocks().start().unwrap();
    let answer = server.command(&["CONFIG", "SET", "lua-strict-key-accessing", "yes"]).unwrap();
    assert_eq!(answer, Answer::Text("OK".into()));
    server
}

/// Returns the number of entries in the string of the wait queue of `key`.
fn queue_len(server: &Server, key: &str) -> usize {
    let queue = server.get(&format!("{key}:wait-queue")).unwrap();
    queue.unwrap_or_default().matches('\n').count()
}

/// Returns a request of every kind whose key, or one of whose keys, is `r:0`.
fn every_kind(locker: &Locker) -> [LockRequest<'_, Locker>; 9] {
    [
        locker.lock("r:0"),
        locker.lock("r:0").fencing(Fencing::Confirmed),
        locker.lock("r:0").fencing(Fencing::OneRoundTrip),
        locker.lock("r:0").shared(),
        locker.lock("r:0").shared().fencing(Fencing::Confirmed),
        locker.semaphore("r:0", 2),
        locker.slots("r", 1),
        locker.lock_all(["a", "r:0"]),
        locker.lock_all(["a", "r:0"]).fencing(Fencing::Confirmed),
    ]
}

/// Asserts that `key` has the type `kind` and no expiry.
#[track_caller]
fn assert_untouched(server: &Server, key: &str, kind: &Answer, context: usize) {
    assert_eq!(&server.command(&["TYPE", key]).unwrap(), kind, "{key}, request {context}");
    assert_eq!(server.command(&["PTTL", key]).unwrap(), Answer::Integer(-1), "request {context}");
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn no_request_replaces_a_key_of_another_type() {
    let server = kvrocks().start().unwrap();
    let locker = patient_shared([server.tcp_url()]);
    // A fenced acquire has a short path once its counter exists.
    locker.lock("r:0").fencing(Fencing::Confirmed).acquire().unwrap().release().unwrap();
    // `GET` can read a bitmap, although `SET NX` treats it as another type.
    for write in [["HSET", "r:0", "name", "ann"], ["SETBIT", "r:0", "1", "1"]] {
        server.take_away("r:0").unwrap();
        server.command(&write).unwrap();
        let kind = server.command(&["TYPE", "r:0"]).unwrap();
        for (index, request) in every_kind(&locker).into_iter().enumerate() {
            let is_refused = request.clone().try_acquire().is_err()
                && request.timeout(ms(50)).acquire().is_err();
            locker.flush(secs(10));
            assert_untouched(&server, "r:0", &kind, index);
            assert!(is_refused, "request {index}");
        }
    }
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn only_kvrocks_gets_the_checked_acquire_and_no_repair_replaces_its_key() {
    let [first, last] = [(); 2].map(|()| Server::start().unwrap());
    let servers = [first, kvrocks().start().unwrap(), last];
    let locker = patient_shared(servers.iter().map(Server::tcp_url));
    servers[1].command(&["HSET", "r:0", "name", "ann"]).unwrap();
    let scripts = |server| calls(server, "eval") + calls(server, "pttl");
    let before = [&servers[0], &servers[2]].map(scripts);
    let guard = locker.lock("r:0").try_acquire().unwrap();
    assert_eq!([&servers[0], &servers[2]].map(scripts), before);
    guard.release().unwrap();
    for (index, request) in every_kind(&locker).into_iter().enumerate() {
        let guard = request.keep_alive(KeepAlive::default()).acquire().unwrap();
        guard.extend(secs(10)).and_then(|_| guard.extend(secs(10))).unwrap();
        guard.release().unwrap();
        locker.flush(secs(10));
        assert_untouched(&servers[1], "r:0", &Answer::Text("hash".into()), index);
    }
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn status_and_errors_recognize_a_key_of_another_type() {
    let server = kvrocks().start().unwrap();
    let builder = unhurried().node(server.tcp_url());
    let locker = builder.clone().connect().unwrap();
    let _guard = locker.lock("held").fencing(Fencing::Confirmed).acquire().unwrap();
    server.command(&["HSET", "users", "name", "ann"]).unwrap();
    let locks = builder.clone().status_all("").unwrap();
    assert!(locks.is_complete && locks.found.len() == 1, "{locks:?}");
    let status = builder.status("users").unwrap();
    assert!(matches!(status[0].state(), KeyState::NotALock), "{status:?}");
    locker.lock("users").try_acquire().unwrap_err();
    locker.flush(secs(10));
    assert_eq!(locker.stats().unwrap().nodes[0].not_locks, 1);
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn every_kind_is_acquired_extended_and_released() {
    let servers = Servers::start_each(3, kvrocks()).unwrap();
    let (locker, rival) = (patient_shared(servers.tcp_urls()), patient_shared(servers.tcp_urls()));
    let guards = hold_every_kind(&locker);
    let keys: Vec<_> = guards.iter().map(|guard| key_of(guard).to_owned()).collect();
    for (guard, key) in guards.iter().zip(&keys) {
        guard.extend(secs(60)).unwrap();
        assert!(rival.lock(key).try_acquire().unwrap_err().is_contended(), "{key}");
    }
    guards.into_iter().for_each(|guard| guard.release().unwrap());
    locker.close(secs(60)).unwrap();
    for key in keys {
        assert_eq!(values(&servers, &key), [None, None, None], "{key}");
    }
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn waiters_hold_the_lock_in_turn_with_increasing_tokens() {
    let servers = Servers::start_each(3, kvrocks()).unwrap();
    let (is_held, tokens) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    let take_turns = |fencing| {
        let locker = patient_shared(servers.tcp_urls());
        for _ in 0..5 {
            let guard = locker.lock("r").ttl(secs(60)).fencing(fencing).acquire().unwrap();
            assert!(!is_held.swap(true, Ordering::SeqCst));
            tokens.lock().unwrap().extend(guard.fencing_token());
            thread::sleep(ms(2));
            is_held.store(false, Ordering::SeqCst);
            guard.release().unwrap();
        }
    };
    thread::scope(|scope| {
        for fencing in [Fencing::Off, Fencing::Off, Fencing::Confirmed, Fencing::Confirmed] {
            scope.spawn(move || take_turns(fencing));
        }
    });
    let tokens = tokens.into_inner().unwrap();
    assert!(tokens.len() == 10 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn restart_is_detected_by_uptime() {
    let mut server = kvrocks().start().unwrap();
    // The uptime has whole seconds, so a restart shows only after a few of them.
    thread::sleep(secs(4));
    let locker = patient_shared([server.tcp_url()]);
    server.restart(Data::Wipe).unwrap();
    eventually("the restart is seen", || {
        is_ready(&locker) && locker.stats().unwrap().nodes[0].restarts == 1
    });
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn check_only_remarks_on_failovers_and_polling() {
    let servers = Servers::start_each(1, kvrocks()).unwrap();
    let report = guarded().nodes(servers.tcp_urls()).inspect().unwrap();
    let kinds: Vec<_> = report.findings.iter().map(|it| (it.severity, it.kind)).collect();
    let remarks =
        [FindingKind::Failover, FindingKind::SlowHandoff].map(|it| (Severity::Remark, it));
    assert_eq!((report.votes, kinds), (1, remarks.to_vec()), "{report:?}");
    assert_eq!(report.nodes[0].interleaves_scripts, Some(false));
    assert_eq!(servers[0].command(&["KEYS", "*"]).unwrap(), Answer::Array(Vec::new()));
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn check_warns_about_failovers_if_there_is_a_replica() {
    let [master, replica] = [(); 2].map(|()| kvrocks().start().unwrap());
    replica.command(&["SLAVEOF", "127.0.0.1", &master.port().to_string()]).unwrap();
    eventually("the replica is connected", || {
        info(&master, "replication").contains("connected_slaves:1")
    });
    let report = guarded().node(master.tcp_url()).inspect().unwrap();
    let worst = &report.findings[0];
    assert_eq!((worst.severity, worst.kind), (Severity::Warning, FindingKind::Failover));
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn check_counts_the_vote_of_a_server_with_strict_keys() {
    let server = strict_kvrocks();
    let report = guarded().node(server.tcp_url()).inspect().unwrap();
    assert_eq!(report.votes, 1, "{report:?}");
    assert_eq!(server.command(&["KEYS", "*"]).unwrap(), Answer::Array(Vec::new()));
}

#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn every_kind_is_passed_on_by_a_server_with_strict_keys() {
    let server = strict_kvrocks();
    let holder = patient_shared([server.tcp_url()]);
    let waiter = patient_shared([server.tcp_url()]);
    for (index, request) in every_kind(&holder).into_iter().enumerate() {
        let guard = request.acquire().unwrap();
        thread::scope(|scope| {
            let waiting = scope.spawn(|| waiter.lock("r:0").timeout(secs(60)).acquire());
            eventually("the waiter is queued", || queue_len(&server, "r:0") == 1);
            assert!(guard.release().is_ok(), "request {index}");
            assert!(waiting.join().unwrap().unwrap().release().is_ok(), "request {index}");
        });
    }
}

/// The tail of a long queue, and the queues of a waiter's other slots, are undeclared keys.
#[test]
#[ignore = "needs Kvrocks: `make matrix`"]
fn tail_and_slots_cause_no_error_on_a_server_with_strict_keys() {
    let server = strict_kvrocks();
    let holder = patient_shared([server.tcp_url()]);
    for (slots, count) in [(1, 80), (2, 4)] {
        let guards: Vec<_> =
            (0..slots).map(|_| holder.slots("r", slots).acquire().unwrap()).collect();
        let waiters: Vec<_> = (0..count).map(|_| patient_shared([server.tcp_url()])).collect();
        thread::scope(|scope| {
            for waiter in &waiters {
                let request = waiter.slots("r", slots).timeout(secs(60));
                scope.spawn(|| request.acquire().unwrap().release().unwrap());
            }
            eventually("all waiters are in each queue", || {
                (0..slots).all(|slot| queue_len(&server, &format!("r:{slot}")) == count)
            });
            guards.into_iter().for_each(|guard| guard.release().unwrap());
        });
        for waiter in &waiters {
            assert_eq!(waiter.stats().unwrap().nodes[0].queue_errors, 0);
        }
    }
}
