//! The locks that a health check takes to find out what works on a node.

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, Mutex},
    thread,
    time::SystemTime,
};

use quorlock::{
    Fencing, Finding, FindingKind, Report, RestartGuard, Severity,
    testing::{Answer, Server, Servers},
};
use test_support::{
    calls,
    cluster::Cluster,
    eager_url,
    endpoint::{Endpoint, Restriction},
    fake::{Act, Command, Fake},
    guarded, ms, pttl, secs, size, unhurried,
};

use super::refusals::without;

fn refusals(report: &Report) -> Vec<&Finding> {
    report.findings.iter().filter(|it| it.kind == FindingKind::Refuses).collect()
}

fn keys(server: &Server, pattern: &str) -> Vec<Answer> {
    let Answer::Array(keys) = server.command(&["KEYS", pattern]).unwrap() else { panic!() };
    keys
}

fn joins_queue(command: &Command) -> bool {
    command.iter().any(|word| word == b"join" || word == b"claim")
}

#[test]
fn every_kind_queues_under_the_prefix_and_leaves_no_key() {
    let server = Server::start().unwrap();
    let queued = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = queued.clone();
    let fake = Fake::start(server.tcp_url(), move |command| {
        // Only the last character distinguishes the keys of one lock.
        let lock = || command[3][..command[3].len() - 1].to_vec();
        seen.lock().unwrap().extend(joins_queue(command).then(lock));
        Act::Forward
    });
    let report =
        guarded().node(eager_url(fake.as_ref().unwrap().url())).key_prefix("p/").inspect().unwrap();
    assert!(report.has_quorum() && refusals(&report).is_empty(), "{report:?}");
    let queued = queued.lock().unwrap();
    // There are five kinds, and all but the semaphore have a fenced variant.
    assert_eq!(queued.len(), 9);
    assert!(queued.iter().all(|key| key.starts_with(b"p/")));
    assert_eq!(keys(&server, "*"), []);
}

/// A token from an earlier second can predate a server that is this young, so its release leaves a
/// record.
#[test]
fn trial_across_a_second_leaves_no_key_on_a_new_server() {
    let sleep_until = |millis: u32| {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().subsec_millis();
        thread::sleep(ms(u64::from((1000 + millis - now) % 1000)));
    };
    sleep_until(500);
    let server = Server::start().unwrap();
    let mut has_waited = false;
    let fake = Fake::start(server.tcp_url(), move |command| {
        if joins_queue(command) && !mem::replace(&mut has_waited, true) {
            sleep_until(20);
        }
        Act::Forward
    });
    guarded().node(fake.as_ref().unwrap().url()).inspect().unwrap();
    assert_eq!(keys(&server, "*"), []);
}

#[test]
fn broken_fencing_is_a_warning_only_if_configured_locks_fail() {
    let (broken, others) = (&without(&["HSET"], 1)[0], Servers::start(2).unwrap());
    let alone = unhurried().node(broken.tcp_url());
    let fenced = alone.clone().fencing(Fencing::Confirmed);
    for (builder, severity) in [
        (alone, Severity::Remark),
        (fenced.clone().restart_guard(RestartGuard::Always).ttl_max(secs(3600)), Severity::Warning),
        (fenced.clone().nodes(others.tcp_urls()), Severity::Remark),
        (fenced, Severity::Warning),
    ] {
        let report = builder.inspect().unwrap();
        let [finding] = refusals(&report)[..] else { panic!("{report:?}") };
        assert_eq!(finding.severity, severity);
        assert!(finding.what.starts_with("fenced locks fail: "), "{finding:?}");
        assert!(report.nodes[0].error.is_none());
        assert_eq!(size(broken), 0);
    }
}

#[test]
fn each_feature_that_needs_a_hidden_command_is_named() {
    let server = &without(&["TIME"], 1)[0];
    let report = guarded().node(server.tcp_url()).inspect().unwrap();
    let text = format!("{:?}", refusals(&report));
    for feature in ["fenced locks", "shared locks", "semaphores", "wait queues"] {
        assert!(text.contains(feature), "{feature}: {text}");
    }
    assert_eq!((report.votes, report.severity()), (1, Some(Severity::Remark)));
    assert_eq!(keys(server, "*"), []);
}

#[test]
fn node_that_cannot_extend_a_plain_lock_has_no_vote() {
    let server = Server::start().unwrap();
    let fake = Fake::start(server.tcp_url(), |command| {
        match command[0].starts_with(b"EVAL") && command.len() > 5 {
            true => Act::Reply(b"-ERR scripts are read-only\r\n".into()),
            false => Act::Forward,
        }
    });
    let report = guarded().node(fake.as_ref().unwrap().url()).inspect().unwrap();
    assert_eq!(report.votes, 0);
    assert_eq!(&*refusals(&report)[0].what, "ERR scripts are read-only");
    assert_eq!(keys(&server, "*"), []);
}

#[test]
fn keys_of_an_interrupted_check_expire() {
    let server = Server::start().unwrap();
    let mut is_down = false;
    let fake = Fake::start(server.tcp_url(), move |command| {
        is_down |= joins_queue(command);
        if is_down { Act::Close } else { Act::Forward }
    });
    let report = guarded().node(fake.as_ref().unwrap().url()).inspect().unwrap();
    assert!(refusals(&report).is_empty(), "{report:?}");
    assert_ne!(keys(&server, "*:fencing-counter"), []);
    for key in keys(&server, "*") {
        let Answer::Text(key) = key else { panic!() };
        assert!((0..=120_000).contains(&pttl(&server, &key)), "{key}");
    }
}

#[test]
fn every_master_of_a_cluster_is_tried_and_keeps_no_key() {
    let cluster = Cluster::start(3, &[]);
    for prefix in ["", "{tag}/", "open{"] {
        let report = guarded().node(cluster.url()).key_prefix(prefix).inspect().unwrap();
        assert!(report.has_quorum() && refusals(&report).is_empty(), "{report:?}");
        for server in &cluster.servers {
            assert!(calls(server, "hset") >= 8, "four fenced locks are each granted twice");
            assert_eq!(keys(server, "*nobody*"), []);
        }
    }
}

#[test]
fn sharded_endpoint_passes_and_keeps_no_key() {
    let endpoint = Endpoint::restricted(Restriction::ALL);
    let report = guarded().node(endpoint.url()).fencing(Fencing::OneRoundTrip).inspect().unwrap();
    assert!(report.has_quorum() && refusals(&report).is_empty(), "{report:?}");
    assert!(report.findings.iter().all(|it| it.kind != FindingKind::Slow), "{report:?}");
    assert_eq!(keys(&endpoint.primary, "*"), []);
}
