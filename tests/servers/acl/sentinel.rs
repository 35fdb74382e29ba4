//! Permissions on a Sentinel node: on its master, and on the sentinel itself.

use quorlock::{
    internal::acl::{FEATURES, Permission, Scope},
    testing::Server,
};
use test_support::{
    features::{ACL, lacks},
    on_all,
};

use crate::acl::node::{FIRST_RELEASE, Node, SECOND_RELEASE, locks};

fn with_node(test: impl FnOnce(Node<'_>, &[Server])) {
    let servers = [Server::start().unwrap()];
    if lacks(&servers[0], ACL) {
        return;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/sentinel.sh");
    let sentinels = [Server::builder().binary(script).start().unwrap()];
    let port = servers[0].port().to_string();
    on_all(&sentinels, &["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]);
    let url = format!("redis+sentinel://127.0.0.1:{}/svc", sentinels[0].port());
    let scopes = &[Scope::All, Scope::Failover, Scope::Standalone];
    test(Node { url, servers: &servers, scopes }, &sentinels);
}

#[test]
fn each_lock_works_or_names_the_missing_permission() {
    with_node(|node, _| node.assert_each_permission());
}

#[test]
fn status_reads_the_queue_with_the_rules_of_the_previous_release() {
    with_node(|node, _| {
        node.grant(&format!("{FIRST_RELEASE} {SECOND_RELEASE}"));
        let queue = format!("queue:1 0 - -\n{} x1 pull waits 1 0 - ann", "1".repeat(40));
        on_all(node.servers, &["SET", "locks/r:wait-queue", &queue]);
        let nodes = node.builder().status("r").unwrap();
        assert_eq!(nodes[0].queue().unwrap()[0].label.as_deref(), Some("ann"));
    });
}

#[test]
fn sentinel_user_needs_only_the_master_lookup() {
    with_node(|mut node, sentinels| {
        node.url += "?sentinel_user=s&sentinel_pass=pw";
        node.grant(&format!("{FIRST_RELEASE} {SECOND_RELEASE}"));
        let features = FEATURES.iter().filter(|feature| feature.scope == Scope::Sentinel);
        let permissions = features.flat_map(|feature| feature.needs);
        for removed in permissions.clone() {
            let mut user = vec!["ACL", "SETUSER", "s", "reset", "resetchannels", "on", ">pw"];
            user.extend(permissions.clone().filter(|it| *it != removed).map(|it| it.rule()));
            on_all(sentinels, &user);
            let lockers = node.connect();
            if *removed == Permission::SentinelAddress {
                let error = lockers.unwrap_err();
                assert!(error.contains(&removed.rule()[1..]), "{error}");
            } else {
                let lockers = lockers.unwrap();
                locks().for_each(|lock| node.exercise(&lockers, lock).unwrap());
            }
        }
    });
}
