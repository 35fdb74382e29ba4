//! Each rule by itself, on one node of three that is not as the others are.

use super::*;
use crate::{config::Builder, types::node_report::Encryption};

/// One about which there is nothing to say.
fn well(number: u8) -> NodeReport {
    NodeReport {
        name: number.to_string().into(),
        reached: Reached::Server,
        round_trip: Some(Duration::from_micros(200)),
        role: Some("master".into()),
        cluster: Some(false),
        uptime: Some(DAY),
        run_ids: vec![number.to_string().into()],
        replication_id: Some(format!("r{number}").into()),
        clock: Some(clock(0.01)),
        append_only: Some(true),
        appendfsync: Some("always".into()),
        memory_bytes: Some(1 << 20),
        memory_bytes_max: Some(0),
        eviction_policy: Some("allkeys-lru".into()),
        scripts: Some(true),
        tells: Some(true),
        ..NodeReport::default()
    }
}

fn clock(ahead_secs: f64) -> Clock {
    Clock { ahead_secs, uncertainty_secs: 0.01 }
}

fn config(guard: RestartGuard) -> Config {
    let builder = Builder::new().nodes(["redis://a", "redis://b", "redis://c"]);
    builder.restart_guard(guard).parse().unwrap()
}

type Said = (Severity, Kind, Vec<Box<str>>);
type Change = fn(&mut NodeReport);

fn said(nodes: &[NodeReport], guard: RestartGuard) -> Vec<Said> {
    let findings = findings(nodes, &config(guard));
    findings.into_iter().map(|finding| (finding.severity, finding.kind, finding.nodes)).collect()
}

/// What is said if the second of three nodes is changed so.
fn of_the_second(change: impl FnOnce(&mut NodeReport)) -> Vec<Said> {
    of_the_second_with(RestartGuard::default(), change)
}

fn of_the_second_with(guard: RestartGuard, change: impl FnOnce(&mut NodeReport)) -> Vec<Said> {
    let mut nodes = [well(1), well(2), well(3)];
    change(&mut nodes[1]);
    said(&nodes, guard)
}

fn second(severity: Severity, kind: Kind) -> Vec<Said> {
    vec![(severity, kind, vec!["2".into()])]
}

#[test]
fn nothing_is_said_of_what_is_well_or_unknown() {
    assert_eq!(of_the_second(|_| {}), []);
    let silent = |node: &mut NodeReport| {
        *node = NodeReport { reached: Reached::Server, name: "2".into(), ..NodeReport::default() };
    };
    for guard in [
        RestartGuard::Off,
        RestartGuard::AfterChange,
        RestartGuard::Always,
        RestartGuard::TrustPersisted,
    ] {
        assert_eq!(of_the_second_with(guard, silent), []);
    }
}

#[test]
fn each_reason_for_having_no_vote_has_its_name() {
    let io = || NodeError::from(io::Error::other("x"));
    let server = |text: &str| NodeError::Server(text.into());
    let tls = || NodeError::Config("x".into());
    for (reached, error, kind) in [
        (Reached::Nothing, io(), Kind::UnknownHost),
        (Reached::Nothing, NodeError::Auth("the password file".into()), Kind::Login),
        (Reached::Address, io(), Kind::Unreachable),
        (Reached::Port, tls(), Kind::Tls),
        (Reached::Port, NodeError::Timeout, Kind::Tls),
        (Reached::Channel, NodeError::Timeout, Kind::Unreachable),
        (Reached::Channel, io(), Kind::WantsTls),
        (Reached::Channel, ProtocolError::BadTypeByte(0x15).into(), Kind::WantsTls),
        (Reached::Channel, ProtocolError::BadTypeByte(b'H').into(), Kind::Refuses),
        (Reached::Server, NodeError::Auth("wants a password".into()), Kind::Login),
        (Reached::Server, server("READONLY x"), Kind::Replica),
        (Reached::Server, server("MOVED x"), Kind::Cluster),
        (Reached::Server, server("OOM x"), Kind::Refuses),
    ] {
        let shown = format!("{reached:?}, {error:?}");
        let found = of_the_second(|node| (node.reached, node.error) = (reached, Some(error)));
        assert_eq!(found, second(Severity::Fault, kind), "{shown}");
    }
    // Over TLS it is not that.
    let found = of_the_second(|node| {
        let (left, lifetime) = (DAY * 80, DAY * 90);
        node.tls = Some(Encryption { version: "".into(), issuer: "".into(), left, lifetime });
        (node.reached, node.error) = (Reached::Channel, Some(io()));
    });
    assert_eq!(found, second(Severity::Fault, Kind::Refuses));
    let cases: [(Change, Kind); 2] = [
        (|node| node.cluster = Some(true), Kind::Cluster),
        (|node| node.role = Some("active-replica".into()), Kind::Replica),
    ];
    for (change, kind) in cases {
        let found = of_the_second(|node| {
            node.error = Some(NodeError::Config("no independent master".into()));
            change(node);
        });
        assert_eq!(found, second(Severity::Fault, kind));
    }
}

#[test]
fn a_missing_right_is_as_bad_as_what_it_is_for() {
    let of = |rights: &[&str], scripts| {
        of_the_second(|node| {
            node.missing_rights = rights.iter().map(|right| (*right).into()).collect();
            node.scripts = Some(scripts);
            // What the server says is not said beside it.
            let is_bad = !scripts || rights.contains(&"+del");
            node.error = is_bad.then(|| NodeError::Auth("the user may not".into()));
        })
    };
    assert_eq!(of(&["+del"], true), second(Severity::Fault, Kind::Rights));
    assert_eq!(of(&["+eval", "+evalsha"], false), second(Severity::Fault, Kind::Rights));
    for right in ["+evalsha", "+hset", "+info", "+mget", "+pttl", "+script|load", "+time"] {
        assert_eq!(of(&[right], true), second(Severity::Remark, Kind::Rights), "{right}");
    }
    let mut node = well(1);
    node.missing_rights = ["+get", "+hget", "+del"].map(Into::into).into();
    let found = rights(&node);
    let said: Vec<_> = found.iter().map(|finding| &*finding.what).collect();
    assert_eq!(said, ["the user lacks +get +del", "the user lacks +hget"]);
    assert!(found[0].remedy.ends_with("ACL SETUSER USER +get +del"));
    // The script that counts asks who the server is.
    node.missing_rights = ["+info"].map(Into::into).into();
    assert!(rights(&node)[0].means.contains("fencing tokens"));
}

#[test]
fn what_may_go_wrong_is_a_warning() {
    let cases: [(Change, Kind); 5] = [
        (|node| node.memory_bytes_max = Some(1 << 30), Kind::Eviction),
        (
            |node| {
                node.eviction_policy = Some("noeviction".into());
                node.memory_bytes_max = Some((1 << 20) + 100_000);
            },
            Kind::Memory,
        ),
        (|node| node.clock = Some(clock(1.1)), Kind::Clock),
        (|node| node.clock = Some(clock(-5.0)), Kind::Clock),
        (
            |node| {
                let (left, lifetime) = (DAY * 13, DAY * 90);
                let (version, issuer) = ("".into(), "".into());
                node.tls = Some(Encryption { version, issuer, left, lifetime });
            },
            Kind::Certificate,
        ),
    ];
    for (change, kind) in cases {
        assert_eq!(of_the_second(change), second(Severity::Warning, kind), "{kind:?}");
    }
    // Renewed each day, and not late.
    let found = of_the_second(|node| {
        let (left, lifetime) = (DAY / 3, DAY);
        node.tls = Some(Encryption { version: "".into(), issuer: "".into(), left, lifetime });
    });
    assert_eq!(found, []);
}

#[test]
fn what_the_guard_sees_to_is_no_warning() {
    let forgetful = |node: &mut NodeReport| node.append_only = Some(false);
    for (guard, expected) in [
        (RestartGuard::Off, second(Severity::Warning, Kind::NoPersistence)),
        (RestartGuard::AfterChange, second(Severity::Remark, Kind::NoPersistence)),
        (RestartGuard::Always, vec![]),
        (RestartGuard::TrustPersisted, vec![]),
    ] {
        assert_eq!(of_the_second_with(guard, forgetful), expected, "{guard:?}");
    }
    let late = |node: &mut NodeReport| node.appendfsync = Some("everysec".into());
    assert_eq!(of_the_second(late), []);
    let trusted = of_the_second_with(RestartGuard::TrustPersisted, late);
    assert_eq!(trusted, second(Severity::Remark, Kind::NoPersistence));
}

#[test]
fn of_a_node_that_fails_over_other_things_matter() {
    let led = |node: &mut NodeReport| {
        (node.master, node.append_only) = (Some("10.0.0.7:6379".into()), Some(true));
        (node.replicas, node.needs_replicas) = (Some(1), Some(false));
    };
    for guard in [RestartGuard::AfterChange, RestartGuard::Always, RestartGuard::TrustPersisted] {
        assert_eq!(of_the_second_with(guard, led), [], "{guard:?}");
    }
    let unguarded = of_the_second_with(RestartGuard::Off, led);
    assert_eq!(unguarded, second(Severity::Warning, Kind::Failover));
    let needing = |replicas| {
        of_the_second(|node| {
            led(node);
            (node.replicas, node.needs_replicas) = (Some(replicas), Some(true));
        })
    };
    assert_eq!(needing(1), second(Severity::Warning, Kind::LoneReplica));
    assert_eq!(needing(2), []);
}

#[test]
fn one_young_node_is_a_warning_and_a_young_cluster_is_none() {
    let start: Change = |node| {
        (node.uptime, node.append_only) = (Some(Duration::from_secs(10)), Some(false));
    };
    let of = |change: Change| {
        let found = of_the_second_with(RestartGuard::Always, change);
        assert_eq!(found, second(Severity::Warning, Kind::Young));
    };
    of(start);
    of(|node| node.stays_away = Some(Duration::from_secs(3)));
    let kept = of_the_second(|node| node.uptime = Some(Duration::ZERO));
    assert_eq!(kept, [], "it has kept its locks");
    let mut nodes = [well(1), well(2), NodeReport { uptime: None, ..well(3) }];
    nodes[..2].iter_mut().for_each(start);
    let all = ["1", "2"].map(Into::into).to_vec();
    assert_eq!(said(&nodes, RestartGuard::Always), [(Severity::Remark, Kind::Young, all)]);
}

fn votes(nodes: &[NodeReport]) -> Vec<bool> {
    let config = config(RestartGuard::default());
    (0..nodes.len()).map(|place| has_vote(&nodes[place], &nodes[..place], &config)).collect()
}

#[test]
fn who_answers_too_late_has_no_vote() {
    let mut nodes = [well(1), well(2), well(3)];
    nodes[1].round_trip = Some(Duration::from_millis(50));
    assert_eq!(said(&nodes, RestartGuard::default()), second(Severity::Fault, Kind::Slow));
    assert_eq!(votes(&nodes), [true, false, true]);
}

#[test]
fn one_server_has_one_vote() {
    let ways: [Change; 2] =
        [|node| node.run_ids = vec!["1".into()], |node| node.replication_id = Some("r1".into())];
    for change in ways {
        let mut nodes = [well(1), well(2), well(3)];
        change(&mut nodes[1]);
        let expected = second(Severity::Fault, Kind::SameServer);
        assert_eq!(said(&nodes, RestartGuard::default()), expected);
        assert_eq!(votes(&nodes), [true, false, true]);
    }
    let found = of_the_second(|node| node.run_ids.push("other".into()));
    assert_eq!(found, second(Severity::Fault, Kind::SeveralServers));
}

#[test]
fn the_clock_that_is_alone_is_wrong() {
    let of = |clocks: &[f64]| {
        let nodes = clocks
            .iter()
            .zip(1..)
            .map(|(ahead, number)| NodeReport { clock: Some(clock(*ahead)), ..well(number) });
        let findings = super::clocks(&nodes.collect::<Vec<_>>());
        findings
            .into_iter()
            .map(|finding| (finding.nodes.concat(), finding.what))
            .collect::<Vec<_>>()
    };
    let clocks_said = |expected: &[(&str, &str)]| -> Vec<(String, Box<str>)> {
        expected.iter().map(|(node, what)| ((*node).into(), (*what).into())).collect()
    };
    assert_eq!(of(&[0.9, 0.0, -0.1]), []);
    assert_eq!(of(&[5.0]), clocks_said(&[("1", "its clock is 5.0 s ahead")]));
    assert_eq!(of(&[0.0, -5.0, 0.1]), clocks_said(&[("2", "its clock is 5.0 s behind")]));
    assert_eq!(of(&[5.0, 5.0, 5.0]), clocks_said(&[("", "this machine's clock is 5.0 s behind")]));
}

#[test]
fn the_worst_comes_first_and_the_same_is_said_once() {
    let mut nodes = [well(1), well(2), well(3), well(4)];
    nodes[0].append_only = Some(false);
    nodes[2].append_only = Some(false);
    nodes[1].memory_bytes_max = Some(1 << 30);
    nodes[3].error = Some(NodeError::Server("OOM x".into()));
    let names = |names: &[&str]| names.iter().map(|name| (*name).into()).collect();
    assert_eq!(
        said(&nodes, RestartGuard::default()),
        [
            (Severity::Fault, Kind::Refuses, names(&["4"])),
            (Severity::Warning, Kind::Eviction, names(&["2"])),
            (Severity::Remark, Kind::NoPersistence, names(&["1", "3"])),
            (Severity::Remark, Kind::EvenNodes, names(&[])),
        ]
    );
}
