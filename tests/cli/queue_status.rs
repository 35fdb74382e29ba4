//! `quorlock status`: showing the wait queue.

use serde_json::{Value, json};
use test_support::features::{ACL, lacks};

use crate::{
    json_examples::{example, is_like, lines},
    *,
};

fn status(servers: &Servers, args: &[&str]) -> Output {
    let mut command = quorlock(&["status", "--connect-timeout", "10s"]);
    output(command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(args))
}

/// Returns the status of "r" as JSON, after comparing it with the example in the help.
fn json(servers: &Servers) -> Value {
    let line = lines(&status(servers, &["--json", "r"])).remove(0);
    assert!(is_like(&line, &example("status")), "{line:#}");
    line
}

fn set(servers: &[Server], key: &str, value: &str) {
    for server in servers {
        server.command(&["SET", key, value, "PX", "600000"]).expect("an answer");
    }
}

/// Returns an entry whose ticket is far in the future, so that its time waited is zero.
fn entry(serial: u32, mode: &str, label: &str) -> String {
    format!("\n9{serial:039} {mode} push waits 1 0 {},1,9,9,0,9 {label}", "0b".repeat(20))
}

#[test]
fn waiters_are_listed_in_order() {
    let servers = servers(3);
    set(&servers, "r", &"0a".repeat(20));
    let queue = [entry(1, "x1", "ann"), entry(3, "p2", "\"\u{1b}[2J"), entry(4, "x1", "eve")];
    set(&servers, "r:wait-queue", &format!("queue:1 0 - -{}", queue.concat()));
    set(&servers[2..], "r:wait-queue", &format!("queue:1 0 - -{}", entry(2, "r100", "")));

    let shown = status(&servers, &["--full-token", "r"]);
    assert_code(&shown, 0);
    let expected = [
        "  waiter 1: exclusive (ann) for 0s on 2 of 3 nodes",
        "  waiter 2: shared for 0s on 1 of 3 nodes",
        r#"  waiter 3: permit ("\x1b[2J) for 0s on 2 of 3 nodes"#,
        "  waiter 4: exclusive (eve) for 0s on 2 of 3 nodes",
    ];
    assert_eq!(stdout(&shown).lines().skip(4).collect::<Vec<_>>(), expected);

    let all = status(&servers, &["--all"]);
    let summary =
        r#"; 4 queued: exclusive (ann) for 0s, shared for 0s, permit ("\x1b[2J) for 0s, …"#;
    let [line] = stdout(&all).lines().collect::<Vec<_>>()[..] else { panic!("{all:?}") };
    assert!(line.starts_with("\"r\": held by") && line.ends_with(summary), "{line}");

    let line = json(&servers);
    let ticket = format!("9{:039}", 2);
    let second =
        json!({"ticket": ticket, "mode": "shared", "label": null, "waited_secs": 0.0, "votes": 1});
    assert_eq!(line["queue"][1], second);
    assert_eq!(line["queue"][2]["label"], r#""\x1b[2J"#);
    assert_eq!([0, 1, 2].map(|node| line["nodes"][node]["queued"].clone()), [3, 3, 1]);
    assert_eq!((&line["waiting"], &line["reserved"]), (&json!([]), &json!(false)));
}

#[test]
fn reservation_is_shown_as_a_waiter_only_if_one_is_queued() {
    let servers = servers(3);
    let reservation = format!("\nw 600000 1 {}", "0".repeat(40));
    set(&servers, "r", &format!("shared:1{reservation}"));
    let shown = status(&servers, &["r"]);
    assert_code(&shown, 1);
    assert_eq!(stdout(&shown).matches("  reserved for the wait queue\n").count(), 3, "{shown:?}");
    assert!(stdout(&shown).ends_with("\"r\": reserved for the wait queue on 3 of 3 nodes\n"));

    set(&servers, "r", &format!("shared:1\nr 600000 1 {} ann{reservation}", "0a".repeat(20)));
    let shown = status(&servers, &["r"]);
    assert_code(&shown, 0);
    let node = "  shared by 1, then reserved for the wait queue\n";
    assert_eq!(stdout(&shown).matches(node).count(), 3, "{shown:?}");
    assert!(!stdout(&shown).contains("00000000"), "{shown:?}");
    let line = json(&servers);
    assert_eq!((&line["waiting"], &line["reserved"]), (&json!([]), &json!(true)));
    assert_eq!(line["nodes"][0]["reserved"], true);

    // The reservation belongs to the first waiter in the queue.
    set(&servers, "r:wait-queue", &format!("queue:1 0 - -{}", entry(1, "x1", "carl")));
    let shown = status(&servers, &["r"]);
    assert_eq!(stdout(&shown).matches("… (carl) waits").count(), 1, "{shown:?}");
    assert_eq!(json(&servers)["waiting"][0]["label"], "carl");
}

#[test]
fn unreadable_queue_does_not_change_the_outcome() {
    let servers = servers(3);
    set(&servers, "r", &"0a".repeat(20));
    set(&servers[..1], "r:wait-queue", "something else");
    let shown = status(&servers, &["r"]);
    assert_code(&shown, 0);
    assert_eq!(stdout(&shown).matches("; waiters unknown: ").count(), 1, "{shown:?}");
    let node = &json(&servers)["nodes"][0];
    assert!(node["queue_error"].is_string() && node["error"].is_null(), "{node}");
    assert!(node["queued"].is_null(), "{node}");
}

#[test]
fn front_is_listed_if_the_tail_cannot_be_read() {
    let servers = servers(1);
    if lacks(&servers[0], ACL) {
        return;
    }
    set(&servers, "r", &"0a".repeat(20));
    set(&servers, "r:wait-queue", &format!("queue:1 0 - -{}", entry(1, "x1", "front")));
    servers[0].command(&["ZADD", "r:wait-queue:tail", "0", &entry(2, "x1", "back")]).unwrap();
    servers[0].command(&["PEXPIRE", "r:wait-queue:tail", "600000"]).unwrap();
    assert!(stdout(&status(&servers, &["--all"])).contains("; 2 queued: "));

    servers[0].command(&["ACL", "SETUSER", "default", "-zrangebylex"]).unwrap();
    assert!(stdout(&status(&servers, &["--all"])).contains("; at least 1 queued: "));
    let shown = status(&servers, &["r"]);
    assert!(stdout(&shown).contains("; further waiters unknown: "), "{shown:?}");
    assert!(stdout(&shown).contains("waiter 1: exclusive (front)"), "{shown:?}");
    let node = &json(&servers)["nodes"][0];
    assert!(node["queue_error"].is_string() && node["queued"].is_null(), "{node}");
}

#[test]
fn requests_beyond_the_limit_are_not_reported_as_taken_permits() {
    let servers = servers(3);
    let entry = |token: &str| format!("\np 9000000000000 1 {} limit 2", token.repeat(40));
    for (node, tokens) in [["a", "b"], ["b", "c"], ["a", "c"]].into_iter().enumerate() {
        set(&servers[node..=node], "r", &format!("permits:1{}", tokens.map(entry).concat()));
    }
    let shown = status(&servers, &["r"]);
    assert!(stdout(&shown).contains("3 clients hold or request its 2 permits"), "{shown:?}");
}

#[test]
fn resource_named_like_a_queue_is_refused_instead_of_skipped() {
    let servers = servers(1);
    let _holder = start(&mut run(&servers, &["r", "sleep", "600"]));
    wait_until_held(&servers);
    let _waiter = start_waiting(&servers, &["r", "true"]);
    assert_code(&output(&mut run(&servers, &["-n", "-E", "0", "r:wait-queue", "true"])), 64);
}

/// Release 0.2.0 allows that name.
#[test]
fn earlier_lock_named_like_a_queue_is_listed() {
    let servers = servers(1);
    let token = "a".repeat(40);
    servers[0].command(&["SET", "r:wait-queue", &format!("{token} ann"), "EX", "600"]).unwrap();
    let all = status(&servers, &["--all"]);
    assert!(stdout(&all).starts_with("\"r:wait-queue\": held by "), "{all:?}");
    assert_code(&output(&mut run(&servers, &["r", "true"])), 0);
    assert_code(&status(&servers, &["r:wait-queue"]), 64);
    let handle = format!("{token}:600s:r:wait-queue");
    let released = output(&mut quorlock_on(&servers, &["release", &handle]));
    assert_code(&released, 64);
    assert!(stderr(&released).contains("quorlock's own keys"), "{released:?}");
}

#[test]
fn real_waiters_are_listed_until_they_leave_or_are_served() {
    let (servers, scratch) = (servers(3), Scratch::new("queue"));
    let holder = start(&mut run(&servers, &["r", "-c", &scratch.until_end()]));
    wait_until_held(&servers);
    let wait_until_listed = |expected: &[(&str, &str)]| {
        let expected: Vec<_> =
            expected.iter().map(|(label, mode)| json!([label, mode, 3])).collect();
        eventually(&format!("the queue {expected:?}"), || {
            let line = json(&servers);
            let queue = line["queue"].as_array().expect("a list").iter();
            queue.map(|it| json!([it["label"], it["mode"], it["votes"]])).eq(expected.clone())
        });
    };
    let (ann, bob, eve) = (("ann", "exclusive"), ("bob", "shared"), ("eve", "exclusive"));
    let first = start(&mut run(&servers, &["--label", "ann", "r", "true"]));
    wait_until_listed(&[ann]);
    let second = start(&mut run(&servers, &["--label", "bob", "--shared", "r", "true"]));
    wait_until_listed(&[ann, bob]);
    let third = start(&mut run(&servers, &["--label", "eve", "r", "true"]));
    wait_until_listed(&[ann, bob, eve]);
    let line = json(&servers);
    let waited = [0, 1, 2].map(|place| line["queue"][place]["waited_secs"].as_f64());
    assert!(waited.is_sorted_by(|one, other| one >= other), "{waited:?}");
    assert!(waited[0] > Some(0.0) && waited[0] < Some(600.0), "{waited:?}");

    second.signal(Signal::TERM);
    assert_ended_by(&second.output(), Signal::TERM);
    wait_until_listed(&[ann, eve]);
    scratch.end();
    for running in [holder, first, third] {
        assert_code(&running.output(), 0);
    }
    wait_until_listed(&[]);
}
