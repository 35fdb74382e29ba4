//! Data of other applications under the keys that accompany a lock.

use quorlock::{
    Fencing,
    internal::queue::{encode_clear_marker, encode_set_marker},
    testing::{Answer, Server, Servers},
};
use test_support::{model::command::RawCommand, patient_shared, pttl, secs};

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

#[test]
fn contention_marker_replaces_and_deletes_no_other_data() {
    let server = Server::start().unwrap();
    assert_marker_spares_other_data(&server, false);
    assert_marker_spares_other_data(&server, true);
}

/// Runs the commands with which a waiter in cluster mode sets and clears the contention marker.
pub(super) fn assert_marker_spares_other_data(server: &Server, checks_key: bool) {
    const MARKER: &str = "r:somebody-waits";
    let mark = |is_set| {
        let mut bytes = Vec::new();
        match is_set {
            true => encode_set_marker(&mut bytes, b"r", checks_key),
            false => encode_clear_marker(&mut bytes, b"r"),
        }
        let words = RawCommand::next(&mut bytes.as_slice()).unwrap();
        let words: Vec<_> = words.iter().map(|word| std::str::from_utf8(word).unwrap()).collect();
        server.command(&words).unwrap();
    };
    for (is_set, expected) in [(true, Some("queue")), (false, None)] {
        mark(is_set);
        assert_eq!(server.get(MARKER).unwrap().as_deref(), expected);
    }
    for write in [&["HSET", MARKER, "name", "ann"][..], &["SET", MARKER, "ann"]] {
        server.command(write).unwrap();
        for is_set in [true, false] {
            mark(is_set);
            assert_eq!(pttl(server, MARKER), -1, "{write:?} {is_set}");
        }
        server.take_away(MARKER).unwrap();
    }
}
