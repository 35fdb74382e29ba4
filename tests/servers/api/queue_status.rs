//! Reading a lock's wait queue with `status` and `watch`.

use std::time::{Duration, SystemTime};

use quorlock::{KeyState, NodeStatus, WaitMode, testing::Server};
use test_support::{
    calls, eventually,
    fake::{Act, Fake},
    features::{ACL, TRACKING, lacks},
    on_all, secs, unhurried,
};

const OFFERED: &str = "0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b";

/// Returns the entry of an exclusive waiter that arrived at `arrival` after the Unix epoch.
fn entry(arrival: Duration, label: &str) -> String {
    let micros = arrival.as_micros();
    format!("\n{micros:016}{:024} x1 push waits 1 0 {OFFERED},1,9,9,0,9 {label}", 7)
}

fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap()
}

/// Starts a server on which "r" is held, and for which "ann" has waited for an hour.
fn with_waiter() -> [Server; 1] {
    let servers = [Server::start().unwrap()];
    on_all(&servers, &["SET", "r", &"0a".repeat(20), "PX", "600000"]);
    store(&servers, &entry(now() - secs(3600), "ann"));
    servers
}

fn store(servers: &[Server], entries: &str) {
    on_all(servers, &["SET", "r:wait-queue", &format!("queue:1 0 - -{entries}")]);
}

/// Returns the status of "r" on the node `url`, and asserts that it is held.
#[track_caller]
fn held(url: &str) -> NodeStatus {
    let node = unhurried().node(url).status("r").unwrap().remove(0);
    assert!(matches!(node.state(), KeyState::Held { .. }), "{node:?}");
    node
}

#[test]
fn waiter_has_a_mode_label_and_time_but_no_token() {
    let servers = with_waiter();
    let node = held(&servers[0].tcp_url());
    let [waiter] = node.queue().unwrap() else { panic!("{node:?}") };
    assert_eq!((waiter.mode, waiter.label.as_deref()), (WaitMode::Exclusive, Some("ann")));
    assert!((secs(3600)..secs(4200)).contains(&waiter.waited), "{waiter:?}");
    assert!(!format!("{node:?}").contains(&OFFERED[..8]), "{node:?}");
}

#[test]
fn time_waited_is_measured_by_the_node_if_possible() {
    let servers = with_waiter();
    let ahead = format!("*2\r\n$10\r\n{}\r\n$1\r\n0\r\n", (now() + secs(3601)).as_secs());
    for (reply, hours) in [(ahead, 2), ("-NOPERM no TIME\r\n".into(), 1)] {
        let proxy = Fake::start(servers[0].tcp_url(), move |command| match &*command[0] {
            b"TIME" => Act::Reply(reply.clone().into()),
            _ => Act::Forward,
        });
        let node = held(&proxy.as_ref().unwrap().url());
        assert_eq!(node.queue().unwrap()[0].waited.as_secs() / 3600, hours);
    }
}

#[test]
fn full_queue_is_read() {
    let servers = with_waiter();
    let count = 256 * 1024 / entry(secs(1), "").len() + 1;
    store(&servers, &(1..).take(count).map(|at| entry(secs(at), "")).collect::<String>());
    assert_eq!(held(&servers[0].tcp_url()).queue().unwrap().len(), count);
}

#[test]
fn foreign_value_hides_only_the_waiters() {
    let servers = with_waiter();
    // The string is longer than the decoder accepts.
    for write in
        [["SETRANGE", "r:wait-queue", "4000000", "x"], ["HSET", "r:wait-queue", "field", "x"]]
    {
        on_all(&servers, &["DEL", "r:wait-queue"]);
        on_all(&servers, &write);
        let error = held(&servers[0].tcp_url()).queue().unwrap_err().to_string();
        assert!(error.contains("another value"), "{error}");
    }
}

#[test]
fn denied_read_hides_only_the_waiters() {
    let servers = with_waiter();
    if lacks(&servers[0], ACL) {
        return;
    }
    for rules in [["~r", "+@all"], ["~*", "-getrange"]] {
        let user = ["ACL", "SETUSER", "q", "reset", "on", ">pw", "+@all"];
        on_all(&servers, &[&user[..], &rules].concat());
        let node = held(&servers[0].tcp_url().replace("//", "//q:pw@"));
        assert!(node.queue().unwrap_err().to_string().contains("NOPERM"), "{node:?}");
    }
}

#[test]
fn proxy_that_disconnects_hides_only_the_waiters() {
    let servers = with_waiter();
    let proxy = Fake::start(servers[0].tcp_url(), |command| match &*command[0] {
        b"GETRANGE" => Act::Close,
        _ => Act::Forward,
    });
    let url = proxy.as_ref().unwrap().url();
    assert!(held(&url).queue().is_err());
    let mut watch = unhurried().node(&url).tracking(false).watch("r").unwrap();
    assert!(matches!(watch.nodes()[0].state(), KeyState::Held { .. }), "{watch:?}");
    on_all(&servers, &["DEL", "r"]);
    assert!(watch.changed(secs(60)));
    assert!(matches!(watch.nodes()[0].state(), KeyState::Free), "{watch:?}");
}

#[test]
fn watch_reports_joining_and_leaving_but_not_refreshing() {
    let servers = with_waiter();
    if lacks(&servers[0], TRACKING) {
        return;
    }
    let (ann, bob) = (entry(secs(1), "ann"), entry(secs(2), "bob"));
    store(&servers, &ann);
    let mut watch = unhurried().node(servers[0].tcp_url()).recheck(secs(3600)).watch("r").unwrap();
    // The second read shows that the result of the first has been delivered.
    for _ in 0..2 {
        let reads = calls(&servers[0], "getrange");
        store(&servers, &ann.replace("waits 1", "waits 2"));
        eventually("the queue is read", || calls(&servers[0], "getrange") > reads);
    }
    assert!(!watch.changed(Duration::ZERO));
    for (entries, labels) in [(ann + &bob, &["ann", "bob"][..]), (bob, &["bob"])] {
        store(&servers, &entries);
        assert!(watch.changed(secs(60)));
        let waiters = NodeStatus::waiters(watch.nodes());
        assert_eq!(waiters.iter().flat_map(|it| it.label.as_deref()).collect::<Vec<_>>(), labels);
    }
}
