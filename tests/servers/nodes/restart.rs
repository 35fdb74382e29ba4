//! Server restarts with and without the restart guard.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Attempt, Builder, InvalidRequest, KeepAlive, LocalGuard, LocalLocker, NodeError,
    RestartGuard, Vote,
    testing::{Data, Servers},
};
use test_support::{
    all_have, connected_by, durable, eventually,
    extending::{disconnection, extend_despite},
    features::{ACL, lacks},
    ms, patient_shared, secs, unhurried, values,
};

/// A TTL for tests that wait for a lock or a quarantine to end.
const TTL: Duration = Duration::from_secs(6);
/// A TTL that outlasts any test.
const LONG: Duration = Duration::from_secs(600);

fn locker(servers: &Servers, guard: RestartGuard, ttl: Duration) -> LocalLocker {
    connected_by(unhurried().ttl(ttl).restart_guard(guard), servers)
}

fn restarted(attempt: &Attempt) -> bool {
    let away = |vote: &Vote| matches!(vote, Vote::NotSent(NodeError::Restarted { .. }));
    attempt.votes().filter(|(_, vote)| away(vote)).count() >= attempt.quorum()
}

fn forget_a_majority(servers: &mut Servers) {
    for i in [0, 1] {
        servers[i].kill().unwrap();
        servers[i].restart(Data::Wipe).unwrap();
    }
}

/// One client holds a lock, two of three nodes have forgotten it, and another client tries.
struct Scene {
    _servers: Servers,
    theirs: LocalLocker,
    /// A time just before the first acquire.
    taken: Instant,
    held: LocalGuard,
    /// The second client's result after it reconnected to the restarted nodes.
    told: Result<LocalGuard, AcquireError>,
}

fn scene(guard: RestartGuard, ttl: Duration) -> Scene {
    let mut servers = Servers::start(3).unwrap();
    let (ours, theirs) = (locker(&servers, guard, ttl), locker(&servers, guard, ttl));
    let taken = Instant::now();
    let held = ours.lock("r").try_acquire().unwrap();
    forget_a_majority(&mut servers);
    let mut told = theirs.lock("r").try_acquire();
    eventually("the restarted nodes are connected", || {
        let heard = match &told {
            Ok(_) => true,
            Err(error) => error.attempt().is_some_and(restarted),
        };
        if !heard {
            told = theirs.lock("r").try_acquire();
        }
        heard
    });
    Scene { _servers: servers, theirs, taken, held, told }
}

#[test]
fn restart_allows_a_second_holder_without_the_guard() {
    let Scene { held, told, .. } = scene(RestartGuard::Off, LONG);
    let second = told.unwrap();
    assert!(held.is_valid() && second.is_valid(), "both rely on it");
}

/// Covers fault C1.
#[test]
fn guard_blocks_a_second_holder_until_the_first_lock_expires() {
    let Scene { theirs, taken, held, told, _servers } = scene(RestartGuard::AfterChange, TTL);
    let error = told.unwrap_err();
    assert!(matches!(error, AcquireError::NoQuorum(_)), "{error}");
    let text = error.to_string();
    assert!(text.contains("quarantined for another "), "{text}");
    // Simulate a holder that dies without releasing.
    std::mem::forget(held);
    let again = theirs.lock("r").timeout(LONG).acquire().unwrap();
    assert!(taken.elapsed() > TTL, "not before the first lock was over");
    again.release().unwrap();
}

#[test]
fn new_nodes_vote_immediately_unless_the_guard_is_always() {
    let servers = Servers::start(3).unwrap();
    let connect = |guard, ttl| {
        let builder = unhurried().nodes(servers.tcp_urls()).restart_guard(guard);
        builder.ttl(ttl).connect_local().unwrap()
    };
    connect(RestartGuard::AfterChange, LONG).lock("r").try_acquire().unwrap().release().unwrap();
    let error = connect(RestartGuard::Always, LONG).lock("r").try_acquire().unwrap_err();
    assert!(error.attempt().is_some_and(restarted), "{error}");
    let waited = connect(RestartGuard::Always, secs(3)).lock("r").timeout(LONG).acquire().unwrap();
    waited.release().unwrap();
}

/// Covers fault C2.
#[test]
fn trust_persisted_skips_the_quarantine_for_persistent_nodes() {
    let mut servers = Servers::start_each(3, durable()).unwrap();
    let (ours, theirs) = (
        locker(&servers, RestartGuard::TrustPersisted, LONG),
        locker(&servers, RestartGuard::TrustPersisted, LONG),
    );
    let held = ours.lock("r").ttl(LONG).try_acquire().unwrap();
    ours.flush(secs(60));
    for i in [0, 1] {
        servers[i].kill().unwrap();
        servers[i].restart(Data::Keep).unwrap();
    }
    eventually("the restarted nodes vote", || {
        let error = theirs.lock("r").try_acquire().unwrap_err();
        assert!(!error.attempt().is_some_and(restarted), "{error}");
        error.is_contended() && theirs.lock("other").try_acquire().is_ok()
    });
    held.release().unwrap();
}

/// The nodes restart in turn, and after each restart a new client tries the lock.
#[test]
fn wiped_nodes_allow_a_second_holder_unless_down_for_the_longest_ttl() {
    for (ttl, waits) in [(LONG, false), (secs(2), true)] {
        let mut servers = Servers::start(3).unwrap();
        // With repair the first holder would keep its lock through the slow restarts.
        let locker = unhurried().repair(false).nodes(servers.tcp_urls()).connect().unwrap();
        let request = locker.lock("r").ttl(ttl).keep_alive(KeepAlive::default());
        let held = request.try_acquire().unwrap();
        all_have(&servers, "r");
        let mut others = 0;
        for node in [0, 1] {
            servers[node].kill().unwrap();
            if waits {
                thread::sleep(ttl);
            }
            // The holder notices the loss as soon as it has reconnected.
            let was_valid = held.is_valid();
            servers[node].restart(Data::Wipe).unwrap();
            if patient_shared(servers.tcp_urls()).lock("r").try_acquire().is_ok() {
                assert_eq!(was_valid, !waits, "both rely on it");
                others += 1;
            }
        }
        assert_eq!(others, 1);
    }
}

/// A quarantine blocks only new locks.
#[test]
fn quarantined_node_still_extends_and_releases() {
    let mut servers = Servers::start_each(3, durable()).unwrap();
    let locker = locker(&servers, RestartGuard::AfterChange, LONG);
    let held = locker.lock("r").ttl(LONG).try_acquire().unwrap();
    locker.flush(secs(60));
    for i in [0, 1] {
        servers[i].kill().unwrap();
        servers[i].restart(Data::Keep).unwrap();
    }
    extend_despite(disconnection, || held.extend(LONG));
    let error = locker.lock("other").try_acquire().unwrap_err();
    assert!(error.attempt().is_some_and(restarted), "{error}");
    held.release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert!(values(&servers, "r").iter().all(Option::is_none));
}

#[test]
fn node_that_denies_info_votes_and_is_marked_unidentified() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    for server in servers.iter() {
        server.command(&["ACL", "SETUSER", "default", "-info"]).unwrap();
    }
    let builder = unhurried().nodes(servers.tcp_urls());
    let locker = builder.restart_guard(RestartGuard::Always).connect().unwrap();
    locker.lock("r").timeout(secs(60)).acquire().unwrap().release().unwrap();
    let stats = locker.stats().unwrap();
    assert!(stats.nodes.iter().filter(|node| node.ready).all(|node| !node.identified), "{stats:?}");
    assert!(stats.nodes.iter().all(|node| node.restarts == 0));
}

#[test]
fn restarts_are_counted() {
    let mut servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    forget_a_majority(&mut servers);
    eventually("two restarts are seen", || {
        let nodes = locker.stats().unwrap().nodes;
        assert!(nodes.iter().filter(|node| node.ready).all(|node| node.identified));
        nodes.iter().map(|node| node.restarts).collect::<Vec<_>>() == [1, 1, 0]
    });
}

/// Covers fault I8.
#[test]
fn ttl_above_the_maximum_is_rejected() {
    let servers = Servers::start(1).unwrap();
    let builder = unhurried().nodes(servers.tcp_urls()).ttl(secs(5)).ttl_max(secs(6));
    let locker = builder.connect_local().unwrap();
    let guard = locker.lock("r").ttl(secs(6)).try_acquire().unwrap();
    let refused = |error: &InvalidRequest| {
        assert_eq!(
            error.to_string(),
            "ttl 7s exceeds ttl_max, which is 6s; shorten the ttl or raise ttl_max"
        );
    };
    match locker.lock("s").ttl(secs(7)).try_acquire().unwrap_err() {
        AcquireError::InvalidRequest(error) => refused(&error),
        other => panic!("{other}"),
    }
    match guard.extend(secs(7)).unwrap_err() {
        quorlock::ExtendError::InvalidRequest(error) => refused(&error),
        other => panic!("{other}"),
    }
    guard.release().unwrap();
    let refused = |ttl: Duration, max: Duration| {
        let builder = Builder::new().node("redis://127.0.0.1:1").ttl(ttl).ttl_max(max);
        builder.connect_local().unwrap_err().to_string()
    };
    assert!(refused(secs(5), secs(4)).contains("ttl_max: 4s is less than the ttl, 5s"));
    assert!(refused(ms(10), secs(100_000)).contains("ttl_max: 100000s is out of range"));
}

#[test]
fn default_ttl_is_lowered_to_ttl_max() {
    let servers = Servers::start(1).unwrap();
    for (max, ttl) in [(8, 8), (60, 15)] {
        let locker =
            Builder::new().nodes(servers.patient_urls()).ttl_max(secs(max)).connect().unwrap();
        assert!(locker.lock(max.to_string()).acquire().unwrap().validity() < secs(ttl));
    }
}
