//! The connection handshake: the commands sent, the errors tolerated and the server identity.

use std::{cell::RefCell, rc::Rc, time::Duration};

use quorlock::{
    Fencing, NodeError, Vote,
    internal::{
        Credentials, Secret, engine::Event, handshake::HandshakeConfig, request::Spec,
        script::Script,
    },
};
use test_support::world::{Command, World, ms, secs, spec};

use crate::engine::model::bulk;

fn greeting(user: Option<&str>, password: Option<&str>, db: u32) -> HandshakeConfig {
    let secret = |text: &str| Secret::new(text.as_bytes().to_vec());
    let credentials = Credentials { user: user.map(secret), password: password.map(secret) };
    let probe_key = Some(b"nobody".as_slice().into());
    HandshakeConfig {
        credentials,
        db,
        client_name: "me".into(),
        uses_tls: false,
        tracking: false,
        persistence: false,
        is_cluster_member: false,
        probe_key,
        marker: None,
        plain_marker: None,
        ..HandshakeConfig::default()
    }
}

/// Runs one node's handshake, with `instead` overriding replies. Returns the commands other than
/// those for the script cache and the flush marker, the connection's state as a vote, and the world.
fn handshake(
    greeting: HandshakeConfig,
    mut instead: impl FnMut(&Command) -> Option<Vec<u8>> + 'static,
) -> (Vec<String>, Vec<Vote>, World) {
    let said = Rc::new(RefCell::new(Vec::new()));
    let log = said.clone();
    let mut world = World::with_greetings(vec![greeting]);
    world.nodes[0].instead = Some(Box::new(move |command| {
        let words: Vec<_> = command.iter().map(|word| String::from_utf8_lossy(word)).collect();
        let is_for_marker =
            command.get(1).is_some_and(|key| key.ends_with(quorlock::internal::flush_marker::NAME));
        if !is_for_marker && (command[0] != b"EVALSHA" || Script::named(&command[1]).is_none()) {
            log.borrow_mut().push(words.join(" "));
        }
        instead(command)
    }));
    world.pass(Duration::ZERO);
    world.settle();
    let (_, votes) = world.engine.nodes().connections();
    (said.take().into_iter().filter(|line| !line.starts_with("SCRIPT")).collect(), votes, world)
}

/// The probes for the commands that extend and release a lock.
const PROBE: [&str; 9] = [
    "GET nobody",
    "PEXPIRE nobody 1",
    "DEL nobody",
    "DELEX nobody IFEQ 0",
    "DELIFEQ nobody 0",
    "EVAL return 1 0",
    "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0",
    "EVAL return 1 2 nobody0 nobody1",
    concat!("EVAL ", include_str!(concat!(env!("OUT_DIR"), "/hidden.lua")), " 1 nobody"),
];

/// The commands that identify the client library to the server.
const INTRODUCTION: [&str; 2] = [
    "CLIENT SETINFO LIB-NAME quorlock",
    concat!("CLIENT SETINFO LIB-VER ", env!("CARGO_PKG_VERSION")),
];
const REDIRECTION: [&str; 1] = ["CLIENT GETREDIR"];
const ACL: [&str; 10] = [
    "EXISTS nobody",
    "HGET nobody count",
    "HMGET nobody count",
    "HSET nobody count 0 run",
    "PTTL nobody",
    "ZADD nobody x ",
    "ZLEXCOUNT nobody - +",
    "ZRANGEBYLEX nobody - +",
    "ZREMRANGEBYLEX nobody - +",
    "TIME",
];
const INCREMENT: [&str; 1] = ["HINCRBY nobody count x"];
const IDENTITY: [&str; 3] = ["INFO server", "INFO memory", "INFO replication"];

#[test]
fn handshake_is_one_write() {
    let (said, _, world) = handshake(greeting(Some("ann"), Some("pw"), 3), |_| None);
    let hello = ["HELLO 3 AUTH ann pw SETNAME me", "SELECT 3"];
    assert_eq!(
        said,
        [&hello[..], &PROBE, &INTRODUCTION, &REDIRECTION, &ACL, &INCREMENT, &IDENTITY].concat()
    );
    assert_eq!(world.ready(), 1);
    assert_eq!(world.nodes[0].writes, 2, "the second reads the flush marker");

    let (said, ..) = handshake(greeting(None, Some("pw"), 0), |_| None);
    assert_eq!(said[0], "HELLO 3 AUTH default pw SETNAME me");
    let (said, ..) = handshake(greeting(None, None, 0), |_| None);
    assert_eq!(said[0], "HELLO 3 SETNAME me");
}

/// Redis 5 has no `HELLO`, requires `AUTH` for everything else, and echoes unknown commands.
#[test]
fn handshake_falls_back_to_resp2_without_hello() {
    for refusal in [
        "-ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, `default`, `pw`, \r\n",
        "-ERR unknown command 'hello'\r\n",
        "-unsupported command 'HELLO'\r\n",
        "-NOPROTO sorry, this protocol version is not supported\r\n",
    ] {
        let mut authenticated = false;
        let (said, _, world) = handshake(greeting(None, Some("pw"), 2), move |command| {
            authenticated |= command[0] == b"AUTH";
            match &*command[0] {
                b"HELLO" => Some(refusal.into()),
                b"CLIENT" if command[1] == b"SETINFO" => {
                    Some(b"-ERR unknown subcommand\r\n".into())
                }
                _ if !authenticated => Some(b"-NOAUTH Authentication required.\r\n".into()),
                _ => None,
            }
        });
        let first = ["HELLO 3 AUTH default pw SETNAME me", "SELECT 2"];
        let first =
            [&first[..], &PROBE, &INTRODUCTION, &REDIRECTION, &ACL, &INCREMENT, &IDENTITY].concat();
        let second = [&["AUTH pw", "SELECT 2"][..], &PROBE, &["CLIENT SETNAME me"]].concat();
        let expected = [&first[..], &second, &INTRODUCTION, &ACL, &IDENTITY].concat();
        assert_eq!(said, expected, "{refusal}");
        assert_eq!(world.ready(), 1);
        assert_eq!(world.nodes[0].writes, 3, "the third reads the flush marker");
    }
}

#[test]
fn handshake_errors_omit_the_server_text() {
    for (on, reply, expected) in [
        ("HELLO", "-WRONGPASS invalid pw pair", "wrong user or password (WRONGPASS)"),
        ("HELLO", "-NOAUTH HELLO must be called with pw", "a password is required (NOAUTH)"),
        (
            "HELLO",
            "-DENIED Redis is running pw",
            "the server is in protected mode and rejects remote clients (DENIED); set a password on it",
        ),
        ("HELLO", "-ERR max number of clients reached", "ERR max number of clients reached"),
        (
            "SELECT",
            "-ERR DB index pw is out of range",
            "the server refused SELECT 7; check the database number",
        ),
    ] {
        let (_, votes, mut world) = handshake(greeting(None, Some("pw"), 7), move |command| {
            (command[0] == on.as_bytes()).then(|| format!("{reply}\r\n").into())
        });
        assert_eq!(votes[0].to_string(), expected);
        assert!(!world.nodes[0].connected);
        world.acquire(spec("r"));
        assert!(!format!("{:?}", world.events).contains("pw"), "{:?}", world.events);
    }
}

/// A cluster with a single master is accepted as an ordinary node.
#[test]
fn cluster_mode_server_is_accepted_only_as_the_sole_master() {
    let range = |slots: &str, port| format!("*3\r\n{slots}*2\r\n$1\r\na\r\n:{port}\r\n");
    let (first, last) = (range(":0\r\n:99\r\n", 1), range(":100\r\n:16383\r\n", 2));
    let several = "the server is one of 2 masters of a cluster; use redis+cluster://";
    let denied =
        "the server is in cluster mode, and the user may not list its masters (+cluster|slots)";
    for (mode, reply, expected) in [
        ("redis_mode", format!("*1\r\n{first}"), "granted"),
        ("server_mode", format!("*1\r\n{first}"), "granted"),
        ("redis_mode", format!("*2\r\n{first}{last}"), several),
        ("redis_mode", "*0\r\n".into(), "the server is in a cluster that has no slots assigned"),
        ("redis_mode", "-NOPERM pw\r\n".into(), denied),
        ("redis_mode", "-LOADING pw\r\n".into(), "LOADING: CLUSTER is temporarily refused"),
    ] {
        let (said, votes, world) =
            handshake(greeting(None, None, 0), move |command| match &*command[0] {
                b"INFO" => Some(bulk(&format!("{mode}:cluster\r\n"))),
                b"CLUSTER" => Some(reply.clone().into()),
                _ => None,
            });
        assert_eq!(said.iter().filter(|said| *said == "CLUSTER SLOTS").count(), 1);
        assert_eq!(votes[0].to_string(), expected);
        assert_eq!(world.ready(), usize::from(expected == "granted"));
    }
}

#[test]
fn rejected_login_is_retried_with_backoff() {
    let (said, _, mut world) = handshake(greeting(None, Some("pw"), 0), |command| {
        (command[0] == b"HELLO").then(|| b"-WRONGPASS no\r\n".into())
    });
    assert!(!said.is_empty());
    // The delay starts short and doubles with each failure.
    world.nodes[0].writes = 0;
    world.live(ms(400));
    assert_eq!(world.nodes[0].writes, 0);
    world.live(Duration::from_secs(60));
    let tries = world.nodes[0].writes;
    assert!((3..=8).contains(&tries), "{tries} in a minute");
    world.live(Duration::from_secs(300));
    let tries = world.nodes[0].writes - tries;
    assert!((9..=21).contains(&tries), "{tries} in five minutes");
}

#[test]
fn optional_handshake_commands_may_be_denied() {
    let (_, _, world) = handshake(greeting(None, None, 0), |command| {
        matches!(&*command[0], b"CLIENT" | b"INFO" | b"SCRIPT")
            .then(|| b"-NOPERM this user has no permissions\r\n".into())
    });
    assert_eq!(world.ready(), 1);
}

/// A connection that a proxy shares among its clients may reach a different server with each
/// command.
#[test]
fn run_id_is_passed_to_scripts_only_on_a_dedicated_connection() {
    for (reply, is_told) in [(None, true), (Some("+OK"), false), (Some("-ERR unsupported"), false)]
    {
        let (.., mut world) = handshake(greeting(None, None, 0), move |command| {
            let asks = command.get(1).is_some_and(|word| word == b"GETREDIR");
            reply.filter(|_| asks).map(|reply| format!("{reply}\r\n").into())
        });
        world.acquire(Spec { fencing: Fencing::OneRoundTrip, ..spec("r") });
        world.settle();
        let node = &mut world.nodes[0];
        let run = if is_told { node.run_id().to_owned() } else { String::new() };
        assert_eq!(node.take_log().last().unwrap().last().unwrap(), run.as_bytes(), "{reply:?}");
    }
}

#[test]
fn disconnect_at_hello_falls_back_to_resp2() {
    let mut world = World::unconnected(1);
    world.pass(Duration::ZERO);
    world.nodes[0].inbox.clear();
    world.cut(0);
    let has_hello = |world: &World| world.nodes[0].inbox.windows(5).any(|it| it == b"HELLO");
    world.pass(Duration::ZERO);
    assert!(!has_hello(&world));
    // The server may have crashed instead, so `HELLO` is tried again once it has replied.
    world.answer(0);
    assert!(has_hello(&world));
    world.nodes[0].inbox.clear();
    world.cut(0);
    world.pass(Duration::ZERO);
    assert!(!has_hello(&world));
    world.answer(0);
    assert_eq!(world.ready(), 1);
}

#[test]
fn slow_server_that_has_spoken_resp3_is_not_downgraded() {
    for timeouts in 1..4 {
        let mut world = World::new(1);
        world.cut(0);
        world.pass(secs(timeouts) + ms(500));
        world.live(secs(3));
        assert!(world.engine.stats().nodes[0].tells, "after {timeouts} s of silence");
    }
}

#[test]
fn disconnect_at_hello_suggests_tls_only_for_plaintext_connections() {
    for uses_tls in [false, true] {
        let greeting = HandshakeConfig { uses_tls, ..greeting(None, None, 0) };
        let mut world = World::with_greetings(vec![greeting]);
        world.pass(Duration::ZERO);
        let (node, now) = (world.id(0), world.now);
        world.engine.handle_disconnected(now, node, NodeError::Closed);
        let (_, votes) = world.engine.nodes().connections();
        let said = votes[0].to_string();
        assert!(said.starts_with("closed the connection at HELLO without a reply; "), "{said}");
        assert_eq!(said.contains("TLS"), !uses_tls, "{said}");
        assert!(said.ends_with("cannot reach its server"), "{said}");
    }
}

/// A TCP proxy accepts and closes each connection while its server is down.
#[test]
fn disconnects_at_an_address_that_has_worked_are_reported_without_a_guess() {
    let mut world = World::new(1);
    world.acquired("r");
    for _ in 0..4 {
        world.nodes[0].inbox.clear();
        world.cut(0);
        let (_, votes) = world.engine.nodes().connections();
        assert!(!votes[0].to_string().contains("without a reply"), "{}", votes[0]);
        while world.nodes[0].inbox.is_empty() {
            world.pass(Duration::from_millis(1));
        }
    }
}

#[test]
fn no_command_is_sent_before_the_handshake_completes() {
    let mut world = World::unconnected(1);
    world.pass(Duration::ZERO);
    world.acquire(spec("r"));
    world.serve(0);
    let replies = std::mem::take(&mut world.nodes[0].outbox);
    for (at, byte) in replies.iter().enumerate() {
        assert!(world.nodes[0].inbox.is_empty(), "after {at} bytes");
        world.feed(0, &[*byte]);
    }
    assert!(!world.nodes[0].inbox.is_empty());
}

#[test]
fn one_server_under_two_addresses_has_one_vote() {
    let mut world = World::unconnected(3);
    let run_id = world.nodes[0].run_id().to_owned();
    world.nodes[2].set_run_id(run_id);
    world.pass(Duration::ZERO);
    world.settle();
    assert_eq!(world.ready(), 2);
    let (_, votes) = world.engine.nodes().connections();
    assert_eq!(votes[2].to_string(), "the same server as node-0; list each server once");
}

/// Makes a node reply to `INFO` with `info`.
fn says(world: &mut World, node: usize, info: &'static str) {
    world.nodes[node].instead =
        Some(Box::new(move |command| (command[0] == b"INFO").then(|| bulk(info))));
}

#[test]
fn restart_is_detected_by_uptime_without_a_run_id() {
    let mut world = World::unconnected(3);
    for node in 0..3 {
        says(&mut world, node, "uptime_in_seconds:1000\r\n");
    }
    let mut world = world.connected();
    let lock = world.acquired("r");
    world.live(secs(2));
    // The connection breaks, but the server process is the same.
    says(&mut world, 0, "uptime_in_seconds:1002\r\n");
    world.cut(0);
    world.live(ms(200));
    assert_eq!(world.engine.stats().nodes[0].restarts, 0);
    world.live(secs(2));
    world.cut(0);
    says(&mut world, 0, "uptime_in_seconds:0\r\n");
    world.live(ms(200));
    assert_eq!(world.engine.stats().nodes[0].restarts, 1);
    world.acquire(spec("other"));
    world.settle();
    let votes = world.events.iter().find_map(|event| match event {
        Event::Acquired { grant, .. } => {
            Some(grant.attempt.votes().map(|(_, vote)| vote.clone()).collect::<Vec<_>>())
        }
        _ => None,
    });
    let votes = votes.unwrap();
    assert!(matches!(votes[0], Vote::NotSent(NodeError::Restarted { .. })), "{votes:?}");
    world.release(lock.lease);
}

#[test]
fn nodes_that_replicate_each_other_are_rejected() {
    for (infos, expected) in [
        // Active replicas accept writes and replicate them to each other.
        (
            ["role:active-replica\r\nmaster_host:10.0.0.2\r\n", "role:active-replica\r\n"],
            [Some("active replica"), Some("active replica")],
        ),
        // A writable replica is no more independent than a read-only one.
        (
            ["role:master\r\nmaster_replid:abc\r\n", "role:slave\r\nmaster_replid:abc\r\n"],
            [None, Some("replica")],
        ),
        // A shared replication ID is rejected whatever roles the servers report.
        (
            ["role:master\r\nmaster_replid:abc\r\n", "role:master\r\nmaster_replid:abc\r\n"],
            [None, Some("node-0")],
        ),
    ] {
        let mut world = World::unconnected(2);
        (0..2).for_each(|node| says(&mut world, node, infos[node]));
        world.pass(Duration::ZERO);
        world.settle();
        let (_, votes) = world.engine.nodes().connections();
        for (vote, expected) in votes.iter().zip(expected) {
            match expected {
                None => assert!(matches!(vote, Vote::Granted), "{infos:?}: {vote}"),
                Some(words) => assert!(vote.to_string().contains(words), "{infos:?}: {vote}"),
            }
        }
    }
}

/// A server that closes the connection silently may not support `HELLO`. A permanent error from
/// another source, such as TLS, is no reason to fall back to RESP2.
#[test]
fn permanent_transport_error_does_not_trigger_the_resp2_fallback() {
    for (error, greeting_begins) in [
        (NodeError::Closed, "AUTH pw"),
        (NodeError::Config("a certificate is wanted".into()), "HELLO 3 AUTH default pw SETNAME me"),
    ] {
        let mut world = World::with_greetings(vec![greeting(None, Some("pw"), 0)]);
        world.pass(Duration::ZERO);
        let (node, now) = (world.id(0), world.now);
        world.nodes[0].connected = false;
        world.nodes[0].inbox.clear();
        world.engine.handle_disconnected(now, node, error);
        let said = Rc::new(RefCell::new(Vec::new()));
        let log = said.clone();
        world.nodes[0].instead = Some(Box::new(move |command| {
            let words: Vec<_> = command.iter().map(|word| String::from_utf8_lossy(word)).collect();
            log.borrow_mut().push(words.join(" "));
            None
        }));
        world.live(secs(5));
        assert_eq!(said.borrow()[0], greeting_begins);
    }
}
