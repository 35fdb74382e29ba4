//! The start, the alignment and the lifetime of fencing counters.

use std::time::{SystemTime, UNIX_EPOCH};

use quorlock::{
    Fencing,
    internal::script::Script,
    testing::{Answer, Server, Servers},
};
use test_support::{connected, eventually, pttl, secs};

const COUNTER: &str = "r:fencing-counter";
const TOKEN: &str = "a000000000000000000000000000000000000000";
const HOUR: i64 = 3_600_000;

fn micros() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros().try_into().unwrap()
}

fn count(server: &Server, counter: &str) -> i64 {
    let Answer::Text(count) = server.command(&["HGET", counter, "count"]).unwrap() else {
        return 0;
    };
    count.parse().unwrap()
}

fn run(server: &Server, script: Script, args: &[&str]) {
    let head = ["EVAL", script.source(), "2", "r", COUNTER, TOKEN];
    let answer = server.command(&[&head, args].concat()).unwrap();
    assert!(!matches!(answer, Answer::Error(_)), "{answer:?}");
}

fn acquire(server: &Server, start: i64, has_shortcut: &str) {
    server.command(&["DEL", "r"]).unwrap();
    run(server, Script::Acquire, &["60000", "60000", "1", &start.to_string(), has_shortcut, "run"]);
}

#[test]
fn start_is_accepted_only_within_the_window() {
    let server = Server::start().unwrap();
    for lead in [-1, 20_000, 50_000, 60_000, 1_000_000] {
        server.command(&["FLUSHALL"]).unwrap();
        let before = micros();
        acquire(&server, before + lead, "1");
        let (delay, found) = (micros() - before, count(&server, COUNTER) - 1 - before);
        let (is_clock, is_start) = ((0..=delay).contains(&found), found == lead);
        let is_right = match lead {
            _ if (delay..=50_000).contains(&lead) => is_start,
            _ if (0..=50_000 + delay).contains(&lead) => is_start || is_clock,
            _ => is_clock,
        };
        assert!(is_right, "lead {lead}, delay {delay}, found {found}");
    }
}

#[test]
fn every_write_keeps_a_counter_until_the_clock_has_passed_it() {
    let server = Server::start().unwrap();
    let set = |ahead: &str| drop(server.command(&["HSET", COUNTER, "count", ahead]).unwrap());
    let writes: [&dyn Fn(&str); 5] = [
        &|ahead| run(&server, Script::Confirm, &[ahead, "60000", "run"]),
        &|ahead| run(&server, Script::Align, &[ahead, "60000"]),
        &|ahead| run(&server, Script::Repair, &["60000", ahead, "60000"]),
        &|ahead| {
            set(ahead);
            acquire(&server, 0, "0");
        },
        &|ahead| {
            set(ahead);
            acquire(&server, 0, "1");
        },
    ];
    for (index, write) in writes.into_iter().enumerate() {
        for (hours, kept) in [(1, HOUR), (1000, 7 * 24 * HOUR)] {
            server.command(&["FLUSHALL"]).unwrap();
            acquire(&server, 0, "1");
            write(&(micros() + hours * HOUR * 1000).to_string());
            let left = pttl(&server, COUNTER) - kept;
            assert!((1..=60_001).contains(&left), "write {index}, {hours} h ahead: {left} ms");
        }
    }
}

#[test]
fn alignment_skips_a_missing_counter_and_another_holder() {
    let server = Server::start().unwrap();
    run(&server, Script::Align, &["9", "60000"]);
    assert_eq!(pttl(&server, COUNTER), -2);
    for (holder, expected) in [("b000", 5), (TOKEN, 9), ("shared:1\nr 0 1 b000", 9)] {
        server.command(&["HSET", COUNTER, "count", "5", "run", "old"]).unwrap();
        server.command(&["SET", "r", holder]).unwrap();
        run(&server, Script::Align, &["9", "60000"]);
        assert_eq!(count(&server, COUNTER), expected, "{holder}");
        assert_eq!(server.command(&["HGET", COUNTER, "run"]).unwrap(), Answer::Text("old".into()));
    }
}

#[test]
fn one_lock_aligns_the_counters_of_all_nodes() {
    let servers = Servers::start(5).unwrap();
    let locker = connected(&servers);
    let requests = [locker.lock("r"), locker.lock("r").shared(), locker.lock_all(["q", "r"])];
    for (round, request) in (1..).zip(requests) {
        let ahead = micros() + round * HOUR * 1000;
        for (extra, server) in (0..).zip(servers.iter()) {
            server.command(&["HSET", COUNTER, "count", &(ahead + extra).to_string()]).unwrap();
        }
        drop(request.fencing(Fencing::OneRoundTrip).acquire().unwrap());
        eventually("the counters are equal", || {
            locker.flush(secs(10));
            servers.iter().all(|server| count(server, COUNTER) == ahead + 5)
        });
    }
}
