//! Basic lock operations on a healthy cluster.

use quorlock::{Fencing, LocalLocker};
use test_support::{cluster::Cluster, secs, unhurried};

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
