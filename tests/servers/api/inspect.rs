//! Node health reports from a `Builder` and from a running `Locker`.

use std::{
    fs,
    os::unix::net::{UnixListener, UnixStream},
    process::Command,
};

use quorlock::{
    Builder, FindingKind, Report, Severity,
    testing::{Answer, Data, Server, Servers},
};
use test_support::{
    block_on, eventually,
    fake::{Act, Fake},
    features::{ACL, HELLO, findings, lacks},
    guarded, ms, on_all, patient_shared, secs, size, unhurried,
};

fn kinds(report: &Report) -> Vec<(Severity, FindingKind)> {
    findings(report).map(|finding| (finding.severity, finding.kind)).collect()
}

fn good(count: usize) -> Servers {
    Servers::start_each(count, Server::builder().persistent(true)).unwrap()
}

#[test]
fn hung_node_is_reported_as_unreachable() {
    let servers = good(3);
    servers[1].pause().unwrap();
    let builder = unhurried().connect_timeout(secs(2)).nodes(servers.tcp_urls());
    let report = block_on(builder.inspect_async()).unwrap();
    servers[1].resume().unwrap();
    assert_eq!(kinds(&report), [(Severity::Fault, FindingKind::Unreachable)]);
    assert_eq!((report.votes, report.quorum, report.has_quorum()), (2, 2, true));
    let [first, second, third] = &report.nodes[..] else { panic!("{report:?}") };
    assert!(second.error.is_some() && second.round_trip.is_none());
    assert!([first, third].iter().all(|node| node.has_vote && node.round_trip.is_some()));
}

#[test]
fn status_returns_labels_unchanged_for_every_lock_kind() {
    let (servers, label) = (good(1), r#"o'brien"CORP\ann"#);
    let builder = unhurried().nodes(servers.tcp_urls()).label(label);
    let locker = builder.clone().connect().unwrap();
    for request in [locker.lock("r"), locker.lock("r").shared(), locker.semaphore("r", 2)] {
        let guard = request.acquire().unwrap();
        let status = builder.clone().status("r").unwrap();
        assert_eq!(status[0].state().holders()[0].label.as_deref(), Some(label));
        guard.release().unwrap();
    }
}

#[test]
fn inspect_uses_the_latest_credentials() {
    let servers = good(3);
    let locker = patient_shared(servers.tcp_urls());
    on_all(&servers, &["CONFIG", "SET", "requirepass", "new"]);
    assert_eq!(locker.inspect().votes, 0);
    let first = &servers[0].tcp_url()["redis://".len()..];
    locker.set_node_credentials(first, "", "new").unwrap();
    assert_eq!(locker.inspect().votes, 1);
    locker.set_credentials("", "new").unwrap();
    assert_eq!(kinds(&locker.inspect()), []);
    assert_eq!(kinds(&block_on(locker.inspect_async())), []);
}

#[test]
fn inspect_reports_a_quarantined_node() {
    let mut servers = good(3);
    let locker = unhurried().nodes(servers.tcp_urls()).ttl(secs(3600)).connect().unwrap();
    eventually("all nodes are connected", || test_support::is_ready(&locker));
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    servers[2].kill().unwrap();
    servers[2].restart(Data::Keep).unwrap();
    eventually("it is held back", || locker.stats().unwrap().nodes[2].stays_away.is_some());
    let report = locker.inspect();
    assert_eq!(kinds(&report), [(Severity::Warning, FindingKind::Young)]);
    assert!(report.nodes[2].stays_away.is_some_and(|left| left <= secs(3700)), "{report:?}");
    assert_eq!(report.votes, 2);
    // A new client has not observed the restart.
    let others = guarded().nodes(servers.tcp_urls()).inspect().unwrap();
    assert_eq!((others.votes, kinds(&others)), (3, vec![]));
}

#[test]
fn inspect_detects_several_servers_behind_one_address() {
    let server = good(1);
    let other = "# Server\r\nrun_id:0123456789abcdef\r\n";
    let fake = Fake::start(server[0].tcp_url(), move |command| match &command[..] {
        [info] if info == b"INFO" => {
            Act::Reply(format!("${}\r\n{other}\r\n", other.len()).into_bytes())
        }
        _ => Act::Forward,
    });
    // The fake `INFO` has no version, so `kinds` could not omit the remark about Redis 5.
    let report = guarded().node(fake.unwrap().url()).wait_queue(false).inspect().unwrap();
    assert_eq!(kinds(&report), [(Severity::Fault, FindingKind::SeveralServers)]);
}

/// Simulates a file on a dead network mount.
#[test]
fn blocking_password_file_is_reported_as_unread() {
    let pipe = std::env::temp_dir().join(format!("quorlock-unread-{}", std::process::id()));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let builder = Builder::new().node("redis://127.0.0.1:1").password_file(&pipe);
    let report = builder.connect_timeout(ms(1)).inspect().unwrap();
    assert_eq!(kinds(&report), [(Severity::Fault, FindingKind::UnreadFiles)]);
    fs::write(&pipe, "secret").unwrap();
    fs::remove_file(pipe).unwrap();
}

#[test]
fn unix_socket_with_a_full_backlog_is_reported_as_unreachable() {
    let path = std::env::temp_dir().join(format!("quorlock-full-{}", std::process::id()));
    let listener = UnixListener::bind(&path).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    let _first = UnixStream::connect(&path).unwrap();
    let report = guarded().node(format!("unix:{}", path.display())).inspect().unwrap();
    fs::remove_file(path).unwrap();
    assert_eq!(kinds(&report), [(Severity::Fault, FindingKind::Unreachable)]);
}

/// A proxy may disconnect at unknown commands and still be usable.
#[test]
fn unanswered_queries_leave_fields_unknown() {
    let server = good(1);
    let fake = Fake::start(server[0].tcp_url(), |command| match &command[0][..] {
        b"CONFIG" | b"PTTL" => Act::Close,
        _ => Act::Forward,
    });
    let report = guarded().node(fake.unwrap().url()).inspect().unwrap();
    assert_eq!(kinds(&report), []);
    let node = &report.nodes[0];
    assert!(node.has_vote && node.round_trip.is_none() && node.appendfsync.is_none(), "{node:?}");
}

#[test]
fn proxy_without_resp3_pubsub_is_a_remark() {
    let server = good(1);
    if lacks(&server[0], HELLO) {
        return;
    }
    let cases = [
        ("HELLO", false, false),
        ("SUBSCRIBE", false, false),
        ("SUBSCRIBE", true, false),
        ("PUBLISH", false, true),
    ];
    for (refused, hangs_up, is_fast) in cases {
        let fake = Fake::start(server[0].tcp_url(), move |command| match hangs_up {
            _ if command[0] != refused.as_bytes() => Act::Forward,
            true => Act::Close,
            false => Act::Reply(format!("-ERR unknown command '{refused}'\r\n").into()),
        });
        let builder = unhurried().node(fake.as_ref().unwrap().url());
        let report = builder.clone().inspect().unwrap();
        assert_eq!(report.nodes[0].fast_handoff, Some(is_fast), "{refused}");
        let expected = (!is_fast).then_some((Severity::Remark, FindingKind::SlowHandoff));
        assert_eq!(kinds(&report), expected.as_slice(), "{refused}");
        assert_eq!(builder.wait_queue(false).inspect().unwrap().findings, []);
    }
}

#[test]
fn probe_key_expires_if_del_is_denied() {
    let server = good(1);
    if lacks(&server[0], ACL) {
        return;
    }
    let user = ["ACL", "SETUSER", "ann", "on", ">pw", "~*", "&*", "+@all", "-del"];
    assert_eq!(server[0].command(&user).unwrap(), Answer::Text("OK".into()));
    let url = server[0].tcp_url().replace("//", "//ann:pw@");
    let report = guarded().node(url).inspect().unwrap();
    assert_eq!(*report.nodes[0].missing_rights, ["+del".into()]);
    eventually("it has ended", || size(&server[0]) == 0);
}

#[test]
fn status_scan_times_out_on_a_silent_node() {
    let server = good(1);
    let answers = "*2\r\n$1\r\n7\r\n*0\r\n";
    let fake = Fake::start(server[0].tcp_url(), move |command| match &command[..] {
        [scan, from, ..] if scan == b"SCAN" && from == b"0" => Act::Reply(answers.into()),
        [scan, ..] if scan == b"SCAN" => Act::Ignore,
        _ => Act::Forward,
    });
    let locks = unhurried().node(fake.unwrap().url()).status_all("").unwrap();
    assert!(!locks.is_complete && locks.found.is_empty());
    assert_eq!(locks.unsearched[0].1.to_string(), "the scan is incomplete: it stopped after 5s");
}

#[test]
fn notification_support_is_reported_only_with_tracking() {
    let server = good(1);
    let tells = |tracking| {
        let builder = unhurried().nodes(server.tcp_urls()).tracking(tracking);
        builder.inspect().unwrap().nodes[0].tells
    };
    assert_eq!((tells(true).is_some(), tells(false)), (true, None));
}
