//! Permissions on a cluster node, including slot migration and the keys of fencing counters.

use quorlock::{
    Attempt, FindingKind, NodeError, Severity,
    internal::{acl::Scope, hash_slot::slot_of},
    testing::Server,
};
use test_support::{
    cluster::Cluster,
    eventually,
    extending::extend_despite,
    features::{ACL, lacks},
    on_all, secs, size,
};

use crate::acl::node::{FIRST_RELEASE, Kind, Node, SECOND_RELEASE, locks};

fn with_node(test: impl FnOnce(&Node<'_>, &Cluster)) {
    if lacks(&Server::start().unwrap(), ACL) {
        return;
    }
    let cluster = Cluster::start(2, &[]);
    // No master fails in these tests, so a busy machine must not look like a failure.
    on_all(&cluster.servers, &["CONFIG", "SET", "cluster-node-timeout", "60000"]);
    let scopes = &[Scope::All, Scope::Failover, Scope::Cluster];
    test(&Node { url: cluster.url(), servers: &cluster.servers, scopes }, &cluster);
}

#[test]
fn each_lock_works_or_names_the_missing_permission() {
    with_node(|node, _| node.assert_each_permission());
}

#[test]
fn rules_of_the_previous_release_keep_working_with_a_warning() {
    with_node(|node, _| {
        node.grant(&format!("{FIRST_RELEASE} {SECOND_RELEASE}"));
        let lockers = node.connect().unwrap();
        // These rules cover a fencing counter only if the resource has a hash tag.
        let covered = locks().filter(|(kind, is_fenced)| !is_fenced || *kind == Kind::Multi);
        covered.for_each(|lock| node.exercise(&lockers, lock).unwrap());
        let missing = ["+zadd", "+zlexcount", "+zrangebylex", "+zremrangebylex", "+asking"];
        assert_eq!(lockers[0].stats().unwrap().nodes[0].missing_rights, missing.map(Box::from));

        let findings = node.builder().inspect().unwrap().findings;
        let findings = findings.iter().filter(|finding| finding.kind == FindingKind::Rights);
        let findings: Vec<_> = findings.map(|it| (it.severity, &*it.what)).collect();
        let expected = [
            (Severity::Warning, "the user lacks +asking"),
            (Severity::Remark, "the user lacks +zadd +zlexcount +zrangebylex +zremrangebylex"),
            (Severity::Remark, "the user lacks ~{locks/*"),
        ];
        assert_eq!(findings, expected);
    });
}

#[test]
fn prefix_outside_the_key_patterns_is_not_blamed_on_scripts() {
    with_node(|node, _| {
        node.grant_all_except("+asking");
        let error = node.builder().key_prefix("other/").connect().unwrap_err().to_string();
        assert!(error.contains("lacks a key pattern") && !error.contains("EVAL"), "{error}");
    });
}

#[test]
fn lock_in_a_migrating_slot_needs_asking() {
    with_node(|node, cluster| {
        node.grant_all_except("+asking");
        let locker = node.builder().connect().unwrap();
        let guard = locker.lock("r").try_acquire().unwrap();
        let slot = slot_of(b"locks/r");
        let to = 1 - cluster.owner(slot);
        let from = cluster.begin_to_move(slot, to);
        cluster.move_keys(slot, from, to);
        guard.extend(secs(600)).unwrap_err();
        node.builder().connect().unwrap().lock("r").try_acquire().unwrap_err();

        node.grant_all_except("nothing");
        let is_denied = |attempt: &Attempt| {
            attempt.votes().any(|(_, vote)| matches!(vote.error(), Some(NodeError::Auth(_))))
        };
        extend_despite(is_denied, || guard.extend(secs(600)));
        let before = size(&cluster.servers[to]);
        guard.release().unwrap();
        assert_eq!(size(&cluster.servers[to]), before - 1);
    });
}

#[test]
fn granted_permission_takes_effect_without_a_reconnect() {
    with_node(|node, _| {
        node.grant_all_except("+pttl");
        let locker = node.builder().connect().unwrap();
        locker.lock("r").shared().try_acquire().unwrap_err();
        let connections = node.connections();
        on_all(node.servers, &["ACL", "SETUSER", "q", "+pttl"]);
        eventually("the locker recovers", || locker.lock("r").shared().try_acquire().is_ok());
        // The locker may connect to further masters in the meantime.
        assert!(node.connections().is_superset(&connections), "a connection was closed");
        assert!(locker.stats().unwrap().nodes[0].last_error.is_none());
    });
}

#[cfg(feature = "cli")]
#[test]
fn run_warns_only_if_asking_is_missing() {
    with_node(|node, _| {
        for removed in ["+asking", "nothing"] {
            node.grant_all_except(removed);
            let output = std::process::Command::new(env!("CARGO_BIN_EXE_quorlock"))
                .args(["run", "--node", &node.url.replace("//", "//q:pw@")])
                .args(["--restart-guard", "after-change"])
                .args(["--key-prefix", "locks/", "--node-timeout", "5", "r", "true"])
                .output()
                .unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{stderr}");
            assert_eq!(stderr.contains("lacks +asking"), removed == "+asking", "{stderr}");
        }
    });
}
