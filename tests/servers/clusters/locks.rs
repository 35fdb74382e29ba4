//! Basic lock operations on a healthy cluster.

use quorlock::{Fencing, LocalLocker, testing::Answer};
use test_support::{calls, cluster::Cluster, secs, unhurried};

#[test]
fn cluster_acts_as_a_single_node() {
    let cluster = Cluster::start(3, &[]);
    let locker: LocalLocker = unhurried().node(cluster.url()).connect_local().unwrap();
    for master in 0..3 {
        let name = cluster.name_at(master);
        let guard = locker.lock(&name).try_acquire().unwrap();
        assert!(cluster.get(&name).is_some());
        assert!(locker.lock(&name).try_acquire().unwrap_err().is_contended());
        guard.extend(secs(60)).unwrap();
        guard.release().unwrap();
        assert_eq!(cluster.get(&name), None);
        let first = locker.lock(&name).fencing(Fencing::Confirmed).try_acquire().unwrap();
        let first = {
            let token = first.fencing_token();
            first.release().unwrap();
            token
        };
        let second = locker.lock(&name).fencing(Fencing::Confirmed).try_acquire().unwrap();
        assert!(second.fencing_token() > first);
    }
}

#[test]
fn counters_on_several_clusters_converge_and_stay_compact() {
    let clusters = [(); 2].map(|()| Cluster::start(1, &[]));
    let urls = clusters.iter().map(|cluster| cluster.url_by(&[0]));
    let locker = unhurried().nodes(urls).connect_local().unwrap();
    let server = &clusters[1].servers[0];
    let script_calls = || {
        let before = calls(server, "evalsha");
        let guard = locker.lock("{r}").fencing(Fencing::OneRoundTrip).try_acquire().unwrap();
        let after = calls(server, "evalsha");
        guard.release().unwrap();
        after - before
    };
    script_calls();
    let Answer::Array(keys) = server.command(&["KEYS", "{r}*counter*"]).unwrap() else { panic!() };
    let [Answer::Text(counter)] = &keys[..] else { panic!("{keys:?}") };
    server.command(&["HINCRBY", counter, "count", "-5"]).unwrap();
    assert_eq!([script_calls(), script_calls()], [2, 1]);
    let encoding = server.command(&["OBJECT", "ENCODING", counter]).unwrap();
    assert_ne!(encoding, Answer::Text("hashtable".into()));
}

/// The router finds the mismatch for a cluster URL, and the server for a plain one.
#[test]
fn lock_across_slots_suggests_a_hash_tag() {
    let cluster = Cluster::start(1, &[]);
    for url in [cluster.url_by(&[0]), cluster.servers[0].tcp_url()] {
        let locker = unhurried().node(url).connect_local().unwrap();
        let error = locker.lock_all(["a", "b"]).try_acquire().unwrap_err();
        assert!(error.to_string().contains("hash tag"), "{error}");
    }
}
