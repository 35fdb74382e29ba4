//! Queues that are longer than the front in their string.

use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
};

use quorlock::{
    internal::{
        queue::{CHANNEL_PREFIX, Ticket},
        script::Script,
    },
    testing::{Answer, Server},
};
use test_support::{
    features::{ACL, lacks},
    unhurried,
};

use crate::queue::{
    client::Kind,
    nodes::Nodes,
    waiters::{Holder, Waiters},
};

on_nodes!(crowd_is_served_in_order_and_leaves_nothing: single; long: plain, old_acl, cluster);
fn crowd_is_served_in_order_and_leaves_nothing(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let holder = Holder::uncontended(nodes);
    let waiters =
        Waiters::queued(nodes, &[Kind::Exclusive, Kind::Shared, Kind::Permit(1)].repeat(13));
    holder.release();
    waiters.assert_served_in_order();
    waiters.finish();
    nodes.assert_keys(&[]);
}

on_nodes!(release_without_the_sorted_set_commands_leaves_no_waiter_in_the_tail: no_sorted_sets);
/// That release could admit every reader in the string, but not bring the others from the tail.
fn release_without_the_sorted_set_commands_leaves_no_waiter_in_the_tail(nodes: &mut Nodes) {
    nodes.stop_monitors();
    let holder = Holder::uncontended(nodes);
    nodes.urls = nodes.observed.clone();
    let waiters = Waiters::queued(nodes, &[Kind::Shared; 30]);
    holder.release();
    waiters.expect(&Vec::from_iter(0..30));
}

const TAIL: &str = "r:wait-queue:tail";

/// Starts a server on which "r" is held.
fn held() -> Server {
    let server = Server::start().unwrap();
    server.command(&["SET", "r", "holder"]).unwrap();
    server.command(&["SCRIPT", "LOAD", Script::Queue.source()]).unwrap();
    server
}

/// Lets a waiter without a subscription join the queue of "r", and returns its position.
fn join(server: &Server, rank: u64) -> u64 {
    join_with(server, rank, "pull")[2].parse().unwrap()
}

/// Lets a waiter with the given `rank` and `wake` join, and returns the words of the reply.
fn join_with(server: &Server, rank: u64, wake: &str) -> Vec<String> {
    let digest = Script::Queue.digest().escape_ascii().to_string();
    let ticket = Ticket::new(rank, 1, 0).to_string();
    let keys = ["EVALSHA", &digest, "2", "r", "r:wait-queue"];
    let arguments = ["join", &ticket, "", "x1", wake, "600000", "", "-"];
    let reply = server.command(&[&keys[..], &arguments].concat()).unwrap();
    let Answer::Text(notice) = &reply else { panic!("{reply:?}") };
    notice.split(' ').map(String::from).collect()
}

/// Subscribes to the channel of the locker whose waiters [`join_with`] queues.
fn subscribe(server: &Server) -> UnixStream {
    let mut stream = UnixStream::connect(server.socket_path()).unwrap();
    write!(stream, "SUBSCRIBE {CHANNEL_PREFIX}{:018}\r\n", 1).unwrap();
    stream.read_exact(&mut [0]).unwrap();
    stream
}

fn number(server: &Server, command: &[&str]) -> i64 {
    let Answer::Integer(number) = server.command(command).unwrap() else { panic!("{command:?}") };
    number
}

fn listed(server: &Server) -> usize {
    unhurried().node(server.tcp_url()).status("r").unwrap()[0].queue().unwrap().len()
}

/// A call costs as much as the string is long.
#[test]
fn string_stays_short_in_any_order_of_arrival() {
    for rank in [|index| index, |index| 499 - index, |index| index * 137 % 500] {
        let server = held();
        (0..500).for_each(|index: u64| _ = join(&server, rank(index)));
        assert_eq!(listed(&server), 500);
        assert!(number(&server, &["STRLEN", "r:wait-queue"]) < 6000);
        assert!(number(&server, &["PTTL", TAIL]) > 0);
        assert_eq!([0, 31, 32, 499].map(|rank| join(&server, rank)), [0, 31, 32, 499]);
    }
}

/// Each grant replicates the string.
#[test]
fn string_has_only_the_first_of_30_waiters() {
    let server = held();
    let _subscriber = subscribe(&server);
    (0..30).for_each(|rank| assert_eq!(join_with(&server, rank, "push")[2], rank.to_string()));
    assert!(number(&server, &["STRLEN", "r:wait-queue"]) < 1400);
    assert_eq!(listed(&server), 30);
}

/// The release of a waiter without a subscription may be unable to notify the next one.
#[test]
fn waiter_behind_one_without_a_subscription_expects_no_notice() {
    let server = held();
    let _subscriber = subscribe(&server);
    (0..20).for_each(|rank| assert_eq!(join_with(&server, rank, "push")[4], "2"));
    join(&server, 20);
    assert_eq!(join_with(&server, 21, "push")[4], "0");
}

#[test]
fn waiter_beyond_the_limit_is_told_that_it_is_last() {
    let server = held();
    (0..17).for_each(|rank| _ = join(&server, rank));
    assert_eq!(number(&server, &["ZCARD", TAIL]), 1);
    let fill = "for rank = ARGV[1], math.min(ARGV[1] + 999, 50013) do \
        redis.call('ZADD', KEYS[1], 0, string.format('\\n%016d%024d x1 pull movable 1 0 - ', rank, 0)) end";
    for first in (17..50_013).step_by(1000) {
        server.command(&["EVAL", fill, "1", TAIL, &first.to_string()]).unwrap();
    }
    let positions = [60_000, 60_001, 60_002, 5].map(|rank| join(&server, rank));
    assert_eq!(positions, [50_014, 50_015, 50_016, 5]);
    assert_eq!(listed(&server), 50_016);
}

#[test]
fn other_data_under_the_name_of_the_tail_is_left_alone() {
    for write in [&["SET", TAIL, "x"][..], &["ZADD", TAIL, "0", "x"]] {
        let server = held();
        server.command(write).unwrap();
        let before = server.command(&["DUMP", TAIL]).unwrap();
        (0..40).for_each(|rank| assert_eq!(join(&server, rank), rank));
        assert_eq!(server.command(&["DUMP", TAIL]).unwrap(), before);
        assert_eq!((number(&server, &["PTTL", TAIL]), listed(&server)), (-1, 40));
    }
}

#[test]
fn no_waiter_is_lost_if_a_permission_for_the_tail_is_missing() {
    for rule in ["-zadd", "-zlexcount", "-zrangebylex", "-zremrangebylex"] {
        let server = held();
        if lacks(&server, ACL) {
            return;
        }
        server.command(&["ACL", "SETUSER", "default", rule]).unwrap();
        (0..40).for_each(|rank| assert_eq!(join(&server, rank), rank));
        assert_eq!((number(&server, &["EXISTS", TAIL]), listed(&server)), (0, 40), "{rule}");
    }
}
