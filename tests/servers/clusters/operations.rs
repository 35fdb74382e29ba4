//! Routine cluster states in which locks, `status` and `check` must keep working.

use quorlock::{
    Builder, Fencing, KeyState, Locker,
    internal::hash_slot::{SLOTS, slot_of},
    testing::{Answer, Server},
};
use test_support::{cluster::Cluster, eventually, said, secs, unhurried};

fn assert_works(builder: &Builder, name: &str) {
    let locker = builder.clone().ttl(secs(600)).connect().unwrap();
    let guard = locker.lock(name).try_acquire().unwrap();
    let watch = builder.clone().watch(name).unwrap();
    for nodes in [&builder.clone().status(name).unwrap()[..], watch.nodes()] {
        assert!(matches!(nodes[0].state(), KeyState::Held { .. }), "{nodes:?}");
    }
    let report = builder.clone().inspect().unwrap();
    assert!(report.has_quorum(), "{report:?}");
    guard.release().unwrap();
}

/// Covers fault S27.
#[test]
fn master_works_while_its_marker_migrates() {
    let cluster = Cluster::start(3, &[]);
    let (builder, name) = (unhurried().node(cluster.url()), cluster.name_at(0));
    assert_works(&builder, &name);
    let slot = cluster.marker_slot(0);
    cluster.begin_to_move(slot, 1);
    assert_works(&builder, &name);
    cluster.move_keys(slot, 0, 1);
    assert_works(&builder, &name);
    cluster.end_move(&[slot], 0, 1);
    assert_works(&builder, &name);
}

/// A hash tag in the key prefix puts the marker and every lock into one slot.
#[test]
fn tagged_prefix_works_while_its_slot_migrates() {
    let cluster = Cluster::start(3, &[]);
    let (builder, slot) = (unhurried().node(cluster.url()).key_prefix("{b}/"), slot_of(b"b"));
    assert_works(&builder, "job");
    cluster.begin_to_move(slot, 1);
    cluster.move_keys(slot, 0, 1);
    assert_works(&builder, "job");
    cluster.end_move(&[slot], 0, 1);
    assert_works(&builder, "job");
}

#[test]
fn multi_key_locks_wait_for_a_migration() {
    let cluster = Cluster::start(3, &[]);
    let (locker, slot) = (unhurried().node(cluster.url()).connect().unwrap(), slot_of(b"b"));
    let requests =
        || [locker.lock("b").fencing(Fencing::Confirmed), locker.lock_all(["{b}1", "{b}2"])];
    cluster.begin_to_move(slot, 1);
    for request in requests() {
        let error = request.try_acquire().unwrap_err();
        assert!(said(error.attempt().unwrap())[0].contains("--cluster fix"), "{error}");
    }
    cluster.end_move(&[slot], 0, 1);
    for request in requests() {
        request.timeout(secs(30)).acquire().unwrap().release().unwrap();
    }
}

#[test]
fn script_loading_does_not_wait_for_other_masters() {
    let cluster = Cluster::start(3, &[]);
    cluster.configure("cluster-node-timeout", "600000");
    let locker = unhurried().node(cluster.url()).connect().unwrap();
    let silent = cluster.owner(slot_of(b"LOAD"));
    let name = cluster.name_at((silent + 1) % 3);
    cluster.servers[silent].pause().unwrap();
    locker.lock(&name).shared().try_acquire().unwrap().release().unwrap();
}

/// Covers fault S28.
#[test]
fn silent_master_fails_only_its_own_resources() {
    let cluster = Cluster::start(3, &[]);
    cluster.configure("cluster-node-timeout", "600000");
    let builder = unhurried().node(cluster.url_by(&[1, 2])).node_timeout(secs(2)).ttl(secs(600));
    let locker: Locker = builder.clone().connect().unwrap();
    let [silent, healthy] = [0, 1].map(|master| cluster.name_at(master));
    cluster.servers[0].pause().unwrap();
    for _ in 0..5 {
        locker.lock(&silent).try_acquire().unwrap_err();
        locker.lock(&healthy).try_acquire().unwrap().release().unwrap();
    }
    // The other prefix has no slot records yet.
    for prefix in ["", "other/"] {
        let late = builder.clone().connect_timeout(secs(3)).key_prefix(prefix).connect().unwrap();
        late.lock(format!("{{{healthy}}}")).try_acquire().unwrap().release().unwrap();
    }
    cluster.servers[0].resume().unwrap();
    eventually("the abandoned acquire is released", || locker.lock(&silent).try_acquire().is_ok());
}

/// The router gives up on the release by itself, because it holds up the other master's replies.
#[test]
fn release_runs_on_a_hung_master_that_has_lost_its_scripts() {
    let cluster = Cluster::patient(&Server::builder(), 2);
    let builder = unhurried().node_timeout(secs(1)).connect_timeout(secs(4)).ttl(secs(600));
    let locker: Locker = builder.node(cluster.url()).connect().unwrap();
    let [silent, healthy] = [0, 1].map(|master| cluster.name_at(master));
    let guard = locker.lock(&silent).timeout(secs(30)).acquire().unwrap();
    cluster.servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
    cluster.servers[0].pause().unwrap();
    drop(guard);
    eventually("the router has closed the connection", || {
        let _ = locker.lock(&healthy).try_acquire();
        let error = locker.lock(&silent).try_acquire().unwrap_err();
        said(error.attempt().unwrap())[0].contains("timed out")
    });
    drop(locker);
    cluster.servers[0].resume().unwrap();
    eventually("the lock is free", || cluster.get(&silent).is_none());
}

#[test]
fn fragmented_slot_map_is_read() {
    let slots = |master: usize| (0..SLOTS).skip(master).step_by(3).collect();
    let cluster = Cluster::with_slots(&Server::builder(), (0..3).map(slots).collect(), &[]);
    cluster.configure("cluster-node-timeout", "600000");
    let builder = unhurried().connect_timeout(secs(60)).node(cluster.url());
    assert_works(&builder, "job");
    assert!(builder.status_all("").unwrap().is_complete);
}

#[test]
fn servers_without_announced_hostnames_are_found() {
    let cluster = Cluster::start(3, &[]);
    let setting = ["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"];
    if cluster.servers[0].command(&setting).unwrap() != Answer::Text("OK".into()) {
        return println!("skipped: the server does not support hostnames in a cluster");
    }
    cluster.configure(setting[2], setting[3]);
    let (builder, name) = (unhurried().node(cluster.url()), cluster.name_at(2));
    assert_works(&builder, &name);
    cluster.begin_to_move(slot_of(name.as_bytes()), 1);
    assert_works(&builder, &name);
}
