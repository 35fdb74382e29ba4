//! Behaviour of callers while nodes are paused, killed or restarted.

use std::time::Instant;

use quorlock::{
    AcquireError, ConnectError, LocalLocker, NodeError, RestartGuard, Vote,
    testing::{Data, Servers},
};
use test_support::{
    connected_by, eager, eventually, labelled, ms, no_quorum,
    proxy::{Plan, Proxy},
    said, secs, unhurried, values,
};

/// Returns a locker without a restart guard.
fn unguarded(servers: &Servers) -> LocalLocker {
    connected_by(unhurried().restart_guard(RestartGuard::Off), servers)
}

#[test]
fn locks_work_while_one_of_three_nodes_fails() {
    let mut servers = Servers::start(3).unwrap();
    let locker = unguarded(&servers);
    let round = |count: u32| {
        for _ in 0..count {
            let guard = locker.lock("r").try_acquire().unwrap();
            guard.extend(secs(5)).unwrap();
            guard.release().unwrap();
        }
    };
    round(10);
    servers[0].pause().unwrap();
    round(200);
    servers[0].resume().unwrap();
    eventually("what was sent meanwhile is done", || {
        locker.flush(ms(100)) == 0 && servers[0].get("r").unwrap().is_none()
    });
    servers[1].kill().unwrap();
    round(200);
    servers[1].restart(Data::Wipe).unwrap();
    eventually("it votes again", || {
        let guard = locker.lock("r").try_acquire().unwrap();
        locker.flush(ms(5));
        let votes = servers[1].get("r").unwrap() == Some(labelled(guard.token()));
        guard.release().unwrap();
        votes
    });
    round(10);
    servers[2].command(&["SCRIPT", "FLUSH"]).unwrap();
    round(10);
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    let (_, protocol_errors) = locker.reply_counts();
    assert_eq!(protocol_errors, 0);
}

#[test]
fn paused_majority_is_reported_and_leaves_no_keys() {
    let servers = Servers::start(3).unwrap();
    let locker = connected_by(unhurried().node_timeout(secs(2)), &servers);
    servers[0].pause().unwrap();
    servers[2].pause().unwrap();
    let attempt = no_quorum(locker.lock("r").ttl(secs(3600)).try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending", "granted", "timed out after sending"]);
    for (server, (name, _)) in servers.iter().zip(attempt.votes()) {
        assert_eq!(name, format!("127.0.0.1:{}", server.port()));
    }
    let error = AcquireError::NoQuorum(attempt.into()).to_string();
    assert!(error.starts_with("no quorum: 1 of 3 nodes granted, 2 failed (need 2) in "), "{error}");
    servers[0].resume().unwrap();
    servers[2].resume().unwrap();
    eventually("the releases behind the SETs are done", || {
        locker.flush(ms(100)) == 0 && values(&servers, "r") == [None, None, None]
    });
}

#[test]
fn dead_majority_fails_fast_and_recovers() {
    let mut servers = Servers::start(3).unwrap();
    let locker = unguarded(&servers);
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert_eq!(attempt.failed(), 2);
    assert!(attempt.elapsed() < secs(5), "half of what a node is given: {attempt}");
    let error = locker.lock("r").timeout(ms(200)).acquire().unwrap_err();
    assert!(!error.is_contended());
    servers[0].restart(Data::Wipe).unwrap();
    servers[1].restart(Data::Wipe).unwrap();
    locker.lock("r").timeout(secs(60)).acquire().unwrap().release().unwrap();
}

#[test]
fn connect_error_gives_a_reason_for_each_node() {
    let servers = Servers::start(1).unwrap();
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.set(Plan::silent());
    let closed = Proxy::start(servers[0].tcp_url()).unwrap();
    closed.refuse();
    let builder = eager().nodes([servers[0].tcp_url(), proxy.url(), closed.url()]);
    let error = builder.connect_timeout(secs(2)).connect_local().unwrap_err();
    let ConnectError::NoQuorum(attempt) = &error else { panic!("{error:?}") };
    let votes: Vec<_> = attempt.votes().map(|(_, vote)| vote).collect();
    assert!(
        matches!(votes[..], [Vote::Granted, Vote::Failed(_), Vote::Failed(NodeError::Io(_))]),
        "{error}"
    );
    assert!(error.to_string().starts_with("connected to 1 of 3 nodes (need 2) in "), "{error}");
}

#[test]
fn first_acquire_succeeds_after_idle_restarts() {
    let mut servers = Servers::start(3).unwrap();
    let locker = unguarded(&servers);
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    for i in 0..3 {
        servers[i].restart(Data::Wipe).unwrap();
    }
    locker.lock("r").try_acquire().unwrap().release().unwrap();
}

/// A timeout must complete the request immediately. The next unrelated event would come only after
/// a minute.
#[test]
fn timeouts_fire_promptly_without_replies() {
    let servers = Servers::start(3).unwrap();
    let patient = test_support::with_ttl().node_timeout(ms(500)).connect_timeout(secs(60));
    let locker = connected_by(patient, &servers);
    for server in servers.iter() {
        server.pause().unwrap();
    }
    let started = Instant::now();
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending"; 3]);
    let error = locker.lock("r").timeout(ms(200)).acquire().unwrap_err();
    assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
    assert!(started.elapsed() < secs(30));
}
