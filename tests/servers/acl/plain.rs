//! Permissions on standalone servers, including changes while a locker is connected.

use std::thread;

use quorlock::{
    internal::acl::Scope,
    testing::{Server, Servers},
};
use test_support::{
    calls, eventually,
    features::{ACL, lacks},
    on_all, patient_shared, secs, size,
};

use crate::acl::node::{FIRST_RELEASE, Node, SECOND_RELEASE, locks};

fn with_node(test: impl FnOnce(&Node<'_>)) {
    let servers = [Server::start().unwrap()];
    if !lacks(&servers[0], ACL) {
        let scopes = &[Scope::All, Scope::Standalone];
        test(&Node { url: servers[0].tcp_url(), servers: &servers, scopes });
    }
}

#[test]
fn each_lock_works_or_names_the_missing_permission() {
    with_node(|node| node.assert_each_permission());
}

#[test]
fn rules_of_earlier_releases_allow_every_lock() {
    with_node(|node| {
        for added in ["", SECOND_RELEASE] {
            node.grant(&format!("{FIRST_RELEASE} {added}"));
            let lockers = node.connect().unwrap();
            locks().for_each(|lock| node.exercise(&lockers, lock).unwrap());
        }
    });
}

#[test]
fn release_without_mget_skips_a_key_of_another_type() {
    with_node(|node| {
        node.grant_all_except("+mget");
        let locker = node.builder().connect().unwrap();
        let guard = locker.lock_all(["a", "b"]).try_acquire().unwrap();
        on_all(node.servers, &["DEL", "locks/a"]);
        on_all(node.servers, &["RPUSH", "locks/a", "x"]);
        guard.release().unwrap_err();
        assert_eq!(node.servers[0].get("locks/b").unwrap(), None);
        assert_eq!(size(&node.servers[0]), 1);
    });
}

#[test]
fn granted_permission_takes_effect_without_a_reconnect() {
    with_node(|node| {
        node.grant_all_except("+time");
        let locker = node.builder().connect().unwrap();
        let local = node.builder().connect_local().unwrap();
        assert_eq!(locker.stats().unwrap().nodes[0].missing_rights, ["+time".into()]);
        locker.lock("r").shared().try_acquire().unwrap_err();
        local.lock("r").shared().try_acquire().unwrap_err();
        let downgrading = node.builder().connect_local().unwrap();
        let mut guard = downgrading.lock("w").try_acquire().unwrap();
        guard.downgrade(secs(600)).unwrap_err();

        let connections = node.connections();
        on_all(node.servers, &["ACL", "SETUSER", "q", "+time"]);
        eventually("Locker recovers", || locker.lock("r").shared().try_acquire().is_ok());
        eventually("LocalLocker recovers", || local.lock("r").shared().try_acquire().is_ok());
        eventually("the downgrade succeeds", || guard.downgrade(secs(600)).is_ok());
        assert_eq!(node.connections(), connections);
        assert!(locker.stats().unwrap().nodes[0].last_error.is_none());
    });
}

#[test]
fn revoked_permission_is_detected_after_the_first_denial() {
    with_node(|node| {
        node.grant(FIRST_RELEASE);
        let locker = node.builder().connect().unwrap();
        let guard = locker.lock("r").shared().try_acquire().unwrap();
        on_all(node.servers, &["ACL", "SETUSER", "q", "-time"]);
        guard.extend(secs(600)).unwrap_err();
        eventually("new permits are refused", || {
            let result = locker.semaphore("s", 2).try_acquire();
            result.is_err_and(|error| error.to_string().contains("lacks +time"))
        });
    });
}

#[test]
fn writer_without_list_permissions_waits_for_readers() {
    with_node(|node| {
        node.grant_all_except("+time");
        let readers = patient_shared([&node.url]);
        let reader = readers.lock("locks/r").shared().ttl(secs(600)).try_acquire().unwrap();
        let locker = node.builder().tracking(false).connect().unwrap();
        thread::scope(|scope| {
            let writer = scope.spawn(|| locker.lock("r").timeout(secs(120)).acquire());
            eventually("the writer has been refused twice", || {
                writer.is_finished() || locker.stats().unwrap().contended > 1
            });
            reader.release().unwrap();
            writer.join().unwrap().unwrap().release().unwrap();
        });
    });
}

#[test]
fn missing_permission_on_a_minority_costs_only_its_vote() {
    let servers = Servers::start(3).unwrap();
    if lacks(&servers[0], ACL) {
        return;
    }
    on_all(&servers[..1], &["ACL", "SETUSER", "default", "-pttl"]);
    let locker = patient_shared(servers.tcp_urls());
    eventually("the flush marker is created", || calls(&servers[0], "set") == 1);
    let guard = locker.semaphore("s", 2).ttl(secs(600)).try_acquire().unwrap();
    guard.extend(secs(600)).unwrap();
    guard.release().unwrap();
    assert_eq!(locker.flush(secs(60)), 0);
    assert_eq!(calls(&servers[0], "set"), 1);
}
