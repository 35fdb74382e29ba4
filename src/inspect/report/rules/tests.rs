//! Tests of the rules. Most change one of three healthy nodes and check the findings.

use super::*;
use crate::{config::Builder, types::Encryption};

/// Returns the report of a node that causes no findings.
fn healthy(number: u8) -> NodeReport {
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

fn encryption(left: Duration, lifetime: Duration) -> Encryption {
    Encryption { version: "".into(), issuer: "".into(), left, lifetime }
}

fn config(guard: RestartGuard) -> Config {
    let builder = Builder::new().nodes(["redis://a", "redis://b", "redis://c"]);
    builder.restart_guard(guard).parse().unwrap()
}

type Summary = (Severity, Kind, Vec<Box<str>>);
type Change = fn(&mut NodeReport);

fn summarize(nodes: &[NodeReport], guard: RestartGuard) -> Vec<Summary> {
    let findings = findings(nodes, &config(guard));
    findings.into_iter().map(|finding| (finding.severity, finding.kind, finding.nodes)).collect()
}

/// Returns the findings after applying `change` to the second of three healthy nodes.
fn with_second_changed(change: impl FnOnce(&mut NodeReport)) -> Vec<Summary> {
    with_guard_and_second_changed(RestartGuard::default(), change)
}

fn with_guard_and_second_changed(
    guard: RestartGuard,
    change: impl FnOnce(&mut NodeReport),
) -> Vec<Summary> {
    let mut nodes = [healthy(1), healthy(2), healthy(3)];
    change(&mut nodes[1]);
    summarize(&nodes, guard)
}

fn second(severity: Severity, kind: Kind) -> Vec<Summary> {
    vec![(severity, kind, vec!["2".into()])]
}

#[test]
fn healthy_or_unknown_values_cause_no_findings() {
    assert_eq!(with_second_changed(|_| {}), []);
    let silent = |node: &mut NodeReport| {
        *node = NodeReport { reached: Reached::Server, name: "2".into(), ..NodeReport::default() };
    };
    for guard in [
        RestartGuard::Off,
        RestartGuard::AfterChange,
        RestartGuard::Always,
        RestartGuard::TrustPersisted,
    ] {
        assert_eq!(with_guard_and_second_changed(guard, silent), []);
    }
}

#[test]
fn node_errors_map_to_finding_kinds() {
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
        let found = with_second_changed(|node| (node.reached, node.error) = (reached, Some(error)));
        assert_eq!(found, second(Severity::Fault, kind), "{shown}");
    }
    // A connection that already uses TLS is not reported as `WantsTls`.
    let found = with_second_changed(|node| {
        node.tls = Some(encryption(DAY * 80, DAY * 90));
        node.reached = Reached::Channel;
        node.error = Some(io());
    });
    assert_eq!(found, second(Severity::Fault, Kind::Refuses));
    let cases: [(Change, Kind); 2] = [
        (|node| node.cluster = Some(true), Kind::Cluster),
        (|node| node.role = Some("active-replica".into()), Kind::Replica),
    ];
    for (change, kind) in cases {
        let found = with_second_changed(|node| {
            node.error = Some(NodeError::Config("no independent master".into()));
            change(node);
        });
        assert_eq!(found, second(Severity::Fault, kind));
    }
}

#[test]
fn missing_permission_severity_depends_on_the_feature() {
    let check = |missing: &[&str], scripts| {
        with_second_changed(|node| {
            node.missing_rights = missing.iter().map(|rule| (*rule).into()).collect();
            node.scripts = Some(scripts);
            // The server's error must not produce a second finding.
            let is_bad = !scripts || missing.contains(&"+del");
            node.error = is_bad.then(|| NodeError::Auth("the user may not".into()));
        })
    };
    assert_eq!(check(&["+del"], true), second(Severity::Fault, Kind::Rights));
    assert_eq!(check(&["+eval", "+evalsha"], false), second(Severity::Fault, Kind::Rights));
    for rule in ["+evalsha", "+hset", "+info", "+mget", "+pttl", "+script|load", "+time"] {
        assert_eq!(check(&[rule], true), second(Severity::Remark, Kind::Rights), "{rule}");
    }
    let mut node = healthy(1);
    node.missing_rights = ["+get", "+hget", "+del"].map(Into::into).into();
    let found = missing_permissions(&node);
    let texts: Vec<_> = found.iter().map(|finding| &*finding.what).collect();
    assert_eq!(texts, ["the user lacks +get +del", "the user lacks +hget"]);
    assert!(found[0].remedy.ends_with("ACL SETUSER USER +get +del"));
    // The fencing script runs `INFO` to identify the server.
    node.missing_rights = ["+info"].map(Into::into).into();
    assert!(missing_permissions(&node)[0].means.contains("fencing tokens"));
}

#[test]
fn risks_are_warnings() {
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
        (|node| node.tls = Some(encryption(DAY * 13, DAY * 90)), Kind::Certificate),
    ];
    for (change, kind) in cases {
        assert_eq!(with_second_changed(change), second(Severity::Warning, kind), "{kind:?}");
    }
    // A one-day certificate with a third of its lifetime left is not overdue.
    assert_eq!(with_second_changed(|node| node.tls = Some(encryption(DAY / 3, DAY))), []);
}

#[test]
fn persistence_findings_depend_on_the_restart_guard() {
    let no_persistence = |node: &mut NodeReport| node.append_only = Some(false);
    for (guard, expected) in [
        (RestartGuard::Off, second(Severity::Warning, Kind::NoPersistence)),
        (RestartGuard::AfterChange, second(Severity::Remark, Kind::NoPersistence)),
        (RestartGuard::Always, vec![]),
        (RestartGuard::TrustPersisted, vec![]),
    ] {
        assert_eq!(with_guard_and_second_changed(guard, no_persistence), expected, "{guard:?}");
    }
    let late = |node: &mut NodeReport| node.appendfsync = Some("everysec".into());
    assert_eq!(with_second_changed(late), []);
    let trusted = with_guard_and_second_changed(RestartGuard::TrustPersisted, late);
    assert_eq!(trusted, second(Severity::Remark, Kind::NoPersistence));
}

#[test]
fn failover_nodes_are_checked_for_guard_and_replicas() {
    let with_master = |node: &mut NodeReport| {
        node.master = Some("10.0.0.7:6379".into());
        node.append_only = Some(true);
        node.replicas = Some(1);
        node.needs_replicas = Some(false);
    };
    for guard in [RestartGuard::AfterChange, RestartGuard::Always, RestartGuard::TrustPersisted] {
        assert_eq!(with_guard_and_second_changed(guard, with_master), [], "{guard:?}");
    }
    let unguarded = with_guard_and_second_changed(RestartGuard::Off, with_master);
    assert_eq!(unguarded, second(Severity::Warning, Kind::Failover));
    let needing = |replicas| {
        with_second_changed(|node| {
            with_master(node);
            node.replicas = Some(replicas);
            node.needs_replicas = Some(true);
        })
    };
    assert_eq!(needing(1), second(Severity::Warning, Kind::LoneReplica));
    assert_eq!(needing(2), []);
}

#[test]
fn recent_restart_is_a_warning_unless_all_nodes_restarted() {
    let start: Change = |node| {
        node.uptime = Some(Duration::from_secs(10));
        node.append_only = Some(false);
    };
    let check = |change: Change| {
        let found = with_guard_and_second_changed(RestartGuard::Always, change);
        assert_eq!(found, second(Severity::Warning, Kind::Young));
    };
    check(start);
    check(|node| node.stays_away = Some(Duration::from_secs(3)));
    let kept = with_second_changed(|node| node.uptime = Some(Duration::ZERO));
    assert_eq!(kept, [], "a node with an append-only file keeps its locks");
    let mut nodes = [healthy(1), healthy(2), NodeReport { uptime: None, ..healthy(3) }];
    nodes[..2].iter_mut().for_each(start);
    let all = ["1", "2"].map(Into::into).to_vec();
    assert_eq!(summarize(&nodes, RestartGuard::Always), [(Severity::Remark, Kind::Young, all)]);
}

fn votes(nodes: &[NodeReport]) -> Vec<bool> {
    let config = config(RestartGuard::default());
    (0..nodes.len()).map(|index| has_vote(&nodes[index], &nodes[..index], &config)).collect()
}

#[test]
fn slow_node_has_no_vote() {
    let mut nodes = [healthy(1), healthy(2), healthy(3)];
    nodes[1].round_trip = Some(Duration::from_millis(50));
    assert_eq!(summarize(&nodes, RestartGuard::default()), second(Severity::Fault, Kind::Slow));
    assert_eq!(votes(&nodes), [true, false, true]);
}

#[test]
fn distant_node_is_slow_only_if_the_default_timeout_cannot_follow() {
    let is_slow = |builder: Builder, millis| {
        let round_trip = Some(Duration::from_millis(millis));
        let node = NodeReport { name: "a:6379".into(), round_trip, ..healthy(1) };
        slow(&node, &builder.node("redis://a").parse().unwrap()).is_some()
    };
    assert!(!is_slow(Builder::new(), 150));
    assert!(is_slow(Builder::new().node_timeout(Duration::from_millis(50)), 150));
    assert!(!is_slow(Builder::new().ttl(Duration::from_secs(1)), 199));
    assert!(is_slow(Builder::new().ttl(Duration::from_secs(1)), 200));
}

#[test]
fn one_server_has_one_vote() {
    let ways: [Change; 2] =
        [|node| node.run_ids = vec!["1".into()], |node| node.replication_id = Some("r1".into())];
    for change in ways {
        let mut nodes = [healthy(1), healthy(2), healthy(3)];
        change(&mut nodes[1]);
        let expected = second(Severity::Fault, Kind::SameServer);
        assert_eq!(summarize(&nodes, RestartGuard::default()), expected);
        assert_eq!(votes(&nodes), [true, false, true]);
    }
    let found = with_second_changed(|node| node.run_ids.push("other".into()));
    assert_eq!(found, second(Severity::Fault, Kind::SeveralServers));
}

#[test]
fn clock_that_disagrees_with_the_majority_is_reported() {
    let check = |clocks: &[f64]| {
        let nodes = clocks
            .iter()
            .zip(1..)
            .map(|(ahead, number)| NodeReport { clock: Some(clock(*ahead)), ..healthy(number) });
        let findings = super::clocks(&nodes.collect::<Vec<_>>());
        let describe = |finding: &Finding| format!("{:?} {}", finding.nodes, finding.what);
        findings.iter().map(describe).collect::<Vec<_>>()
    };
    assert_eq!(check(&[0.9, 0.0, -0.1]), [""; 0]);
    assert_eq!(check(&[5.0]), [r#"["1"] the server's clock is 5.0 s ahead"#]);
    assert_eq!(check(&[0.0, -5.0, 0.1]), [r#"["2"] the server's clock is 5.0 s behind"#]);
    assert_eq!(check(&[5.0, 5.0, 5.0]), ["[] this machine's clock is 5.0 s behind"]);
}

#[test]
fn findings_are_sorted_by_severity_and_merged() {
    let mut nodes = [healthy(1), healthy(2), healthy(3), healthy(4)];
    nodes[0].append_only = Some(false);
    nodes[2].append_only = Some(false);
    nodes[1].memory_bytes_max = Some(1 << 30);
    nodes[3].error = Some(NodeError::Server("OOM x".into()));
    let names = |names: &[&str]| names.iter().map(|name| (*name).into()).collect();
    assert_eq!(
        summarize(&nodes, RestartGuard::AfterChange),
        [
            (Severity::Fault, Kind::Refuses, names(&["4"])),
            (Severity::Warning, Kind::Eviction, names(&["2"])),
            (Severity::Remark, Kind::NoPersistence, names(&["1", "3"])),
            (Severity::Remark, Kind::EvenNodes, names(&[])),
        ]
    );
}
