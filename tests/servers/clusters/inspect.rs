//! `status`, `watch` and `inspect` on a cluster.

use quorlock::{Builder, FindingKind as Kind, KeyState, LocalLocker, NodeStatus, testing::Server};
use test_support::{
    cluster::Cluster,
    eventually,
    features::{SHARD_CHANNELS, can},
    guarded, secs, unhurried,
};

fn place(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}

fn is_held(node: &NodeStatus) -> bool {
    matches!(node.state(), KeyState::Held { .. })
}

#[test]
fn status_queries_the_master_that_owns_the_slot() {
    let mut cluster = Cluster::start(3, &[]);
    let locker: LocalLocker = unhurried().node(cluster.url()).connect_local().unwrap();
    let names: Vec<_> = (0..3).map(|master| cluster.name_at(master)).collect();
    let guards: Vec<_> =
        names.iter().map(|name| locker.lock(name).try_acquire().unwrap()).collect();
    let url = cluster.url();
    let builder = || Builder::new().node(&url);
    for (name, server) in names.iter().zip(&cluster.servers) {
        let nodes = builder().status(name).unwrap();
        assert!(is_held(&nodes[0]), "{nodes:?}");
        assert_eq!(nodes[0].name(), format!("cluster {}", place(&cluster.servers[0])));
        assert_eq!(nodes[0].master(), Some(&*place(server)));
    }
    let locks = builder().status_all("").unwrap();
    let found: Vec<_> = locks.found.keys().map(|name| String::from_utf8_lossy(name)).collect();
    let mut expected = names.clone();
    expected.sort();
    assert_eq!(found, expected);
    assert!(locks.found.values().all(|nodes| is_held(&nodes[0])) && locks.is_complete);

    let gone = cluster.servers[2].port();
    cluster.servers[2].kill().unwrap();
    let nodes = builder().connect_timeout(secs(1)).status(&names[2]).unwrap();
    assert!(matches!(nodes[0].state(), KeyState::Unknown(_)), "{nodes:?}");
    assert_eq!(nodes[0].master(), Some(&*format!("127.0.0.1:{gone}")));
    assert!(is_held(&builder().status(&names[0]).unwrap()[0]), "the others answer for themselves");
    drop(guards);
}

#[test]
fn status_reads_the_queue_in_the_slot_of_its_lock() {
    let cluster = Cluster::start(2, &[]);
    let builder = || unhurried().node(cluster.url());
    let queue = format!("queue:1 0 - -\n{} x1 pull waits 1 0 - ann", "1".repeat(40));
    let name = cluster.name_at(1);
    for name in [format!("{{{name}}}/tagged"), name] {
        let key = quorlock::internal::queue::queue_key(name.as_bytes(), true).unwrap();
        let key = std::str::from_utf8(&key).unwrap();
        cluster.servers[1].command(&["SET", key, &queue]).unwrap();
        let watch = builder().watch(&name).unwrap();
        for nodes in [&builder().status(&name).unwrap()[..], watch.nodes()] {
            assert_eq!(NodeStatus::waiters(nodes).len(), 1, "{nodes:?}");
        }
    }
    assert!(builder().status_all("").unwrap().found.is_empty());
    // No hash tag can put a queue into the slot of this key.
    assert_eq!(builder().status("a{}b").unwrap()[0].queue().unwrap(), []);
}

/// A migrated key is on a master that does not own its slot yet.
#[test]
fn status_all_reports_an_incomplete_scan_during_a_migration() {
    let cluster = Cluster::start(3, &[]);
    let locker: LocalLocker = unhurried().node(cluster.url()).connect_local().unwrap();
    let names: Vec<_> = (0..2).map(|master| cluster.name_at(master)).collect();
    let guards: Vec<_> =
        names.iter().map(|name| locker.lock(name).try_acquire().unwrap()).collect();
    let slots = [quorlock::internal::hash_slot::slot_of(names[0].as_bytes())];
    cluster.begin_to_move(slots[0], 1);
    cluster.move_keys(slots[0], 0, 1);
    let locks = Builder::new().node(cluster.url()).status_all("").unwrap();
    assert!(locks.found.contains_key(names[1].as_bytes()), "{locks:?}");
    assert!(locks.unsearched[0].1.to_string().contains("migrated"), "{locks:?}");
    cluster.end_move(&slots, 0, 1);
    let locks = Builder::new().node(cluster.url()).status_all("").unwrap();
    assert!(locks.found.len() == 2 && locks.is_complete, "{locks:?}");
    drop(guards);
}

#[test]
fn watch_follows_a_lock_to_another_master() {
    let cluster = Cluster::start(3, &[]);
    let locker: LocalLocker = unhurried().node(cluster.url()).connect_local().unwrap();
    let name = cluster.name_at(0);
    let mut watch = Builder::new().node(cluster.url()).watch(&name).unwrap();
    assert!(matches!(watch.nodes()[0].state(), KeyState::Free));
    let guard = locker.lock(&name).try_acquire().unwrap();
    assert!(watch.changed(secs(5)) && is_held(&watch.nodes()[0]));

    cluster.move_slots(&[quorlock::internal::hash_slot::slot_of(name.as_bytes())], 1);
    let there = place(&cluster.servers[1]);
    eventually("it is seen where it is now", || {
        watch.changed(secs(1));
        watch.nodes()[0].master() == Some(&*there) && is_held(&watch.nodes()[0])
    });
    guard.release().unwrap();
    eventually("it is free there", || {
        watch.changed(secs(1));
        matches!(watch.nodes()[0].state(), KeyState::Free)
    });
}

#[test]
fn inspect_reports_the_least_healthy_master() {
    let mut cluster = Cluster::start(3, &[]);
    let report = |url: &str| Builder::new().node(url).connect_timeout(secs(1)).inspect().unwrap();
    let well = report(&cluster.url());
    assert!(well.has_quorum(), "{well:?}");
    assert_eq!(well.nodes[0].master, Some(place(&cluster.servers[0]).into()));
    // Whether the servers still count as young depends on how fast the cluster formed.
    let kinds = well.findings.iter().map(|it| it.kind).filter(|kind| *kind != Kind::Young);
    let is_fast = can(&cluster.servers[0], SHARD_CHANNELS);
    let expected = &[Kind::SlowHandoff][..usize::from(!is_fast)];
    assert_eq!(kinds.collect::<Vec<_>>(), expected, "{well:?}");
    if is_fast {
        test_support::on_all(&cluster.servers, &["ACL", "SETUSER", "default", "-ssubscribe"]);
    }
    let last = report(&cluster.url()).findings.pop().unwrap();
    assert!(last.severity == quorlock::Severity::Remark && last.what.contains("cluster mode"));

    let worst = &cluster.servers[1];
    worst.command(&["CONFIG", "SET", "maxmemory", "100mb"]).unwrap();
    worst.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).unwrap();
    let evicting = report(&cluster.url());
    assert_eq!(evicting.findings[0].kind, Kind::Eviction);
    assert_eq!(evicting.nodes[0].master, Some(place(worst).into()));

    cluster.servers[2].kill().unwrap();
    let torn = report(&cluster.url());
    assert!(!torn.has_quorum());
    assert_eq!(torn.findings[0].kind, Kind::Unreachable, "{torn:?}");
    assert_eq!(torn.nodes[0].master, Some(place(&cluster.servers[2]).into()));
}

#[test]
fn cluster_url_for_a_standalone_server_is_rejected() {
    let server = Server::start().unwrap();
    let url = format!("redis+cluster://{}", place(&server));
    let report = Builder::new().node(&url).inspect().unwrap();
    let error = report.nodes[0].error.as_ref().unwrap().to_string();
    assert_eq!(
        error,
        "the server is not in cluster mode; use redis:// instead of redis+cluster://"
    );
    let error = Builder::new().node(&url).connect_local().unwrap_err().to_string();
    assert!(error.contains("not in cluster mode"), "{error}");
}

/// Covers fault S24.
#[test]
fn two_masters_are_a_warning_because_they_fail_together() {
    let mut cluster = Cluster::start(2, &[1]);
    cluster.configure("cluster-require-full-coverage", "no");
    // The server keeps serving, so any refusal comes from the client.
    cluster.configure("cluster-node-timeout", "600000");
    let report = guarded().node(cluster.url()).inspect().unwrap();

    let name = cluster.name_at(1);
    let locker = unhurried().node_timeout(secs(1)).node(cluster.url()).connect().unwrap();
    locker.lock(&name).acquire().unwrap().release().unwrap();
    cluster.servers[0].kill().unwrap();
    eventually("the surviving master has no witness", || {
        let result = locker.lock(&name).try_acquire();
        result.is_err_and(|error| error.to_string().contains("no other server confirms"))
    });

    let first = &report.findings[0];
    assert_eq!((first.severity, first.kind), (quorlock::Severity::Warning, Kind::Cluster));
    assert!(report.has_quorum());
}
