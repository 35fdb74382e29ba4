//! Rows I2 to I9: misconfigured node lists and nodes whose identity changes.

use std::time::Instant;

use quorlock::{
    AcquireError, ConnectError, LocalLocker, NodeError, Vote,
    testing::{Server, Servers},
};
use test_support::{
    Address, all_have, connected_by, eager, eventually,
    features::{ACL, lacks},
    is_ready, ms, no_quorum, patient, patient_shared, said, secs, unhurried, values, with_ttl,
};

#[test]
fn i2_one_server_under_two_addresses_is_refused() {
    let server = Server::start().unwrap();
    let error = LocalLocker::connect([server.tcp_url(), server.unix_url()]).unwrap_err();
    assert!(error.to_string().contains("the same server as "), "{error}");
}

#[test]
fn i2_address_repointed_to_another_node_loses_its_vote() {
    let mut servers = Servers::start(3).unwrap();
    let address = Address::of(&servers[0]);
    let urls = [address.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let locker = eager().nodes(urls).node_timeout(secs(2)).connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    address.lead_to(&servers[1]);
    servers[0].kill().unwrap();
    let twin = format!("the same server as 127.0.0.1:{}; list each server once", servers[1].port());
    eventually("it is refused", || {
        let error = locker.stats().unwrap().nodes[0].last_error.clone();
        matches!(error, Some(NodeError::Config(words)) if *words == *twin)
    });
    let guard = locker.lock("r").try_acquire().unwrap();
    assert_eq!(said(guard.attempt())[0], format!("not sent: {twin}"));
    guard.release().unwrap();
    // With one of the two remaining servers paused there is no quorum, although two addresses lead
    // to it.
    servers[1].pause().unwrap();
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert_eq!(
        said(&attempt)[..2],
        [format!("not sent: {twin}"), "timed out after sending".into()]
    );
    servers[1].resume().unwrap();
}

/// One address alternates between two masters, which do not share their locks.
#[test]
fn i3_masters_alternating_at_one_address_are_quarantined() {
    let mut servers = Servers::start(3).unwrap();
    let other = Server::start().unwrap();
    let address = Address::of(&servers[0]);
    let urls = [address.url(), servers[1].tcp_url(), servers[2].tcp_url()];
    let locker = patient_shared(urls);
    for (turn, (from, to)) in (1..).zip([(&servers[0], &other), (&other, &servers[0])]) {
        address.lead_to(to);
        from.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).unwrap();
        eventually("the change is seen", || locker.stats().unwrap().nodes[0].restarts == turn);
        let guard = locker.lock("r").try_acquire().unwrap();
        let (_, vote) = guard.attempt().votes().next().unwrap();
        assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{vote:?}");
        guard.release().unwrap();
    }
    servers[1].kill().unwrap();
    eventually("it is noticed", || !locker.stats().unwrap().nodes[1].ready);
    let error = locker.lock("r").try_acquire().unwrap_err();
    assert!(error.to_string().contains("quarantined for another"), "{error}");
}

#[test]
fn i5_even_node_count_tolerates_no_extra_failure() {
    for (nodes, outlived) in [(2, 0), (3, 1), (4, 1)] {
        let servers = Servers::start(nodes).unwrap();
        let locker = connected_by(with_ttl().node_timeout(secs(2)), &servers);
        for down in 0..=outlived {
            locker.lock("r").try_acquire().unwrap().release().unwrap();
            servers[down].pause().unwrap();
        }
        let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
        assert_eq!(attempt.quorum(), nodes / 2 + 1);
        assert_eq!(attempt.failed(), outlived + 1, "{nodes} nodes");
        assert_eq!(attempt.granted(), nodes - outlived - 1, "{nodes} nodes");
        servers.iter().for_each(|server| server.resume().unwrap());
    }
}

/// Neither client can detect that the lists differ. This fault breaks mutual exclusion, which is
/// why all clients must use the same list.
#[test]
fn i6_clients_with_different_node_lists_can_both_hold() {
    let servers = Servers::start(5).unwrap();
    let urls = servers.tcp_urls();
    let connect = |urls: &[String]| unhurried().nodes(urls).connect_local().unwrap();
    let (ours, theirs) = (connect(&urls[..3]), connect(&urls[2..]));
    let (first, second) =
        (ours.lock("r").try_acquire().unwrap(), theirs.lock("r").try_acquire().unwrap());
    assert!(first.is_valid() && second.is_valid());
    // Clients with the same list exclude each other.
    let same = connect(&urls[..3]);
    assert!(same.lock("r").try_acquire().unwrap_err().is_contended());
    drop((first, second));
}

/// Majorities of two lists always intersect if one list has one extra node, but not if it has two.
#[test]
fn i7_node_lists_exclude_if_they_differ_by_one_node_but_not_by_two() {
    let servers = Servers::start(5).unwrap();
    let lockers = [3, 4, 5].map(|count: usize| patient_shared(&servers.tcp_urls()[..count]));
    for (ours, theirs, expected) in
        [(3, 4, 0), (4, 3, 0), (4, 5, 0), (5, 4, 0), (3, 5, 3), (5, 3, 3)]
    {
        let mut seconds = 0;
        let quorum = ours as u32 / 2 + 1;
        for granted in (0..1u32 << ours).filter(|nodes| nodes.count_ones() == quorum) {
            let held = lockers[ours - 3].lock("r").try_acquire().unwrap();
            all_have(&servers[..ours], "r");
            for (node, server) in servers[..ours].iter().enumerate() {
                if granted >> node & 1 == 0 {
                    server.command(&["DEL", "r"]).unwrap();
                }
            }
            seconds += usize::from(lockers[theirs - 3].lock("r").try_acquire().is_ok());
            assert!(held.is_valid());
            drop(held);
            lockers.iter().for_each(|locker| assert_eq!(locker.flush(secs(60)), 0));
        }
        assert_eq!(seconds, expected, "{ours} nodes and {theirs}");
    }
}

#[test]
fn i9_misconfigured_nodes_are_each_reported_with_the_reason() {
    let open = Server::start().unwrap();
    let locked = Server::builder().config("requirepass", "s3cret").start().unwrap();
    let small = Server::builder().config("databases", "1").start().unwrap();
    let urls = [open.tcp_url(), locked.tcp_url(), format!("{}/7", small.tcp_url())];
    let patient = eager().connect_timeout(secs(60));
    let error = patient.nodes(&urls).connect_local().unwrap_err();
    let ConnectError::NoQuorum(attempt) = &error else { panic!("{error:?}") };
    assert_eq!(
        said(attempt)[1..],
        [
            "a password is required (NOAUTH)",
            "the server refused SELECT 7; check the database number"
        ]
    );
    for (server, reason) in
        [(&locked, "a password is required"), (&small, "the server refused SELECT 7")]
    {
        let named = format!("127.0.0.1:{}: {reason}", server.port());
        assert!(error.to_string().contains(&named), "{error}");
    }
}

/// The nodes are connected, and another client holds the resource.
#[test]
fn i9_permission_errors_on_a_majority_are_not_contention() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    let (ours, theirs) = (patient(&servers), patient(&servers));
    let held = ours.lock("r").try_acquire().unwrap();
    all_have(&servers, "r");
    for server in &servers[..2] {
        server.command(&["ACL", "SETUSER", "default", "-set"]).unwrap();
    }
    // This may take several attempts, because one that settles on a refusal and one error counts as
    // contended.
    let started = Instant::now();
    let error = theirs.lock("r").timeout(secs(60)).acquire().unwrap_err();
    assert!(!error.is_contended() && started.elapsed() < secs(30));
    let AcquireError::NoQuorum(attempt) = &error else { panic!("{error:?}") };
    assert_eq!(attempt.failed(), 2, "{attempt}");
    assert!(said(attempt)[..2].iter().all(|said| said.starts_with("NOPERM")), "{attempt}");
    for server in &servers[..2] {
        assert!(error.to_string().contains(&format!("127.0.0.1:{}: NOPERM", server.port())));
    }
    held.release().unwrap();
    ours.flush(ms(500));
    assert_eq!(values(&servers, "r"), [None, None, None]);
}
