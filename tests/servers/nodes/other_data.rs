//! Data of other applications under the keys that accompany a lock.

use quorlock::{
    Fencing,
    testing::{Answer, Servers},
};
use test_support::{patient_shared, pttl, secs};

#[test]
fn hash_under_the_name_of_a_counter_is_not_changed() {
    let servers = Servers::start(3).unwrap();
    let locker = patient_shared(servers.tcp_urls());
    let (lock, counter) = (locker.lock("r").fencing(Fencing::Confirmed), "r:fencing-counter");
    servers[0].command(&["HSET", counter, "name", "ann"]).unwrap();
    for request in [lock.clone(), lock.shared()] {
        let guard = request.acquire().unwrap();
        // An extension repairs the node that lacks the lock.
        guard.extend(secs(10)).and_then(|_| guard.extend(secs(10))).unwrap();
        guard.release().unwrap();
        locker.flush(secs(10));
        assert_eq!(servers[0].command(&["HLEN", counter]).unwrap(), Answer::Integer(1));
        assert_eq!(pttl(&servers[0], counter), -1);
    }
}
