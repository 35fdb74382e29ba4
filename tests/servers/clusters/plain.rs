//! Servers in cluster mode that are addressed by a plain `redis://` URL.

use quorlock::{Fencing, LocalLocker, testing::Answer};
use test_support::{cluster::Cluster, no_quorum, said, secs, unhurried};

#[test]
fn sole_master_works_as_a_plain_node() {
    let cluster = Cluster::start(1, &[]);
    let locker = unhurried().node(cluster.servers[0].tcp_url()).connect_local().unwrap();
    let request = || locker.lock("r").fencing(Fencing::Confirmed);
    let guard = request().try_acquire().unwrap();
    let first = guard.fencing_token();
    assert!(request().try_acquire().unwrap_err().is_contended());
    guard.extend(secs(60)).unwrap();
    guard.release().unwrap();
    let next = request().try_acquire().unwrap();
    assert!(next.fencing_token() > first);
    assert_eq!(
        cluster.servers[0].command(&["EXISTS", "{r}:fencing-counter"]).unwrap(),
        Answer::Integer(1)
    );
    next.release().unwrap();
}

#[test]
fn one_of_several_masters_is_rejected() {
    let cluster = Cluster::start(3, &[]);
    let error = LocalLocker::connect([cluster.servers[0].tcp_url()]).unwrap_err().to_string();
    let remedy = "the server is one of 3 masters of a cluster; use redis+cluster://";
    assert!(error.contains(remedy), "{error}");
}

#[test]
fn multi_key_locks_need_a_single_slot() {
    let (one, three) = (Cluster::start(1, &[]), Cluster::start(3, &[]));
    for url in [one.servers[0].tcp_url(), three.url()] {
        let locker = unhurried().node(url).connect_local().unwrap();
        let request = |names: [&str; 2]| locker.lock_all(names).fencing(Fencing::Confirmed);
        let attempt = no_quorum(request(["a", "b"]).try_acquire().unwrap_err());
        let said = said(&attempt).concat();
        assert!(
            said.contains("slot") && said.contains("\"a\"") && said.contains("\"b\""),
            "{said}"
        );
        request(["{x}a", "{x}b"]).try_acquire().unwrap().release().unwrap();
        // No counter key can be derived that shares this name's slot.
        let odd = locker.lock("a}b").fencing(Fencing::Confirmed).try_acquire();
        assert!(odd.is_err());
        locker.lock("a}b").try_acquire().unwrap().release().unwrap();
    }
}
