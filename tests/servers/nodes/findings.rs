//! Findings about what a server can do, compared with what lockers do on it.

use std::thread;

use quorlock::{
    Builder, Finding, FindingKind, Report, RestartGuard, Severity,
    testing::{Answer, Server},
};
use test_support::{
    eventually,
    fake::{Act, Command, Fake},
    features::{ACL, lacks},
    guarded,
    model::bulk,
    on_all, secs, size, unhurried,
};

/// Returns `true` if a waiter that `builder` configures asks to be woken by pub/sub.
fn waiter_subscribes(server: &Server, builder: Builder) -> bool {
    server.command(&["SET", "r", "held"]).unwrap();
    let locker = builder.connect().unwrap();
    let queue = || server.get("r:wait-queue").unwrap().unwrap_or_default();
    thread::scope(|scope| {
        scope.spawn(|| locker.lock("r").timeout(secs(120)).acquire().unwrap().release().unwrap());
        eventually("the waiter is queued", || queue().contains(" x1 "));
        let is_subscribed = queue().contains(" x1 push ");
        server.take_away("r").unwrap();
        is_subscribed
    })
}

#[test]
fn fast_handoff_is_reported_only_if_waiters_use_it() {
    let server = Server::start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    let without_redirection = Fake::start(server.tcp_url(), refuse_redirection).unwrap();
    let user = |name: &str, rule| {
        let user = ["ACL", "SETUSER", name, "on", ">pw", "~*", "&*", "+@all", rule];
        // Redis 6 cannot deny a single subcommand.
        let is_created = server.command(&user).unwrap() == Answer::Text("OK".into());
        let url = server.tcp_url().replace("//", &format!("//{name}:pw@"));
        is_created.then(|| unhurried().node(url))
    };
    let cases = [
        (user("a", "+ping"), true),
        (user("b", "-client|getredir"), false),
        (user("c", "-client|tracking"), false),
        (Some(unhurried().node(server.tcp_url()).tracking(false)), false),
        (Some(unhurried().node(without_redirection.url())), false),
    ];
    for (index, (builder, is_fast)) in cases.into_iter().enumerate() {
        let Some(builder) = builder else { continue };
        let report = builder.clone().inspect().unwrap();
        assert_eq!(waiter_subscribes(&server, builder), is_fast, "case {index}");
        assert_eq!(report.nodes[0].fast_handoff, Some(is_fast), "case {index}");
        let findings = report.findings.iter().filter(|it| it.means.contains("next waiter"));
        assert_eq!(findings.count(), usize::from(!is_fast), "{report:?}");
    }
    // Without `TIME` there is no wait queue at all.
    let report = user("d", "-time").unwrap().inspect().unwrap();
    assert_eq!(report.nodes[0].fast_handoff, Some(false));
}

fn refuse_redirection(command: &Command) -> Act {
    match command.get(1).is_some_and(|word| word == b"GETREDIR") {
        true => Act::Reply(b"-ERR unknown subcommand\r\n".into()),
        false => Act::Forward,
    }
}

fn atomicity(report: &Report) -> Vec<Severity> {
    let findings = report.findings.iter().filter(|it| it.what.contains("atomically"));
    findings.map(|finding| finding.severity).collect()
}

#[test]
fn scripts_that_may_not_be_atomic_are_reported() {
    let server = Server::start().unwrap();
    for (name, interleaves, expected) in [
        ("dragonfly", false, None),
        ("dragonfly", true, Some(Severity::Fault)),
        ("garnet", false, Some(Severity::Warning)),
        ("garnet", true, Some(Severity::Fault)),
    ] {
        let fake = Fake::start(server.tcp_url(), move |command| match &command[..] {
            [info] if info == b"INFO" => Act::Reply(bulk(&format!("{name}_version:1.0\r\n"))),
            // Only the test of atomicity passes one key and one argument.
            [eval, _, _, _, _] if eval == b"EVAL" && interleaves => Act::Reply(bulk("changed")),
            _ => refuse_redirection(command),
        });
        let fake = fake.unwrap();
        let report = guarded().node(fake.url()).inspect().unwrap();
        assert_eq!(atomicity(&report), expected.as_slice(), "{name}: {report:?}");
        assert_eq!(size(&server), 0);
    }
}

#[test]
fn promotion_without_a_marker_is_a_warning_under_a_strict_guard() {
    let servers = [Server::start().unwrap()];
    if lacks(&servers[0], ACL) {
        return;
    }
    let warnings = || {
        [RestartGuard::AfterChange, RestartGuard::Always, RestartGuard::TrustPersisted].map(
            |guard| {
                let report = unhurried().node(servers[0].tcp_url()).restart_guard(guard).inspect();
                report.unwrap().findings.iter().any(|it| it.kind == FindingKind::Failover)
            },
        )
    };
    on_all(&servers, &["ACL", "SETUSER", "default", "-time"]);
    assert_eq!(warnings(), [false; 3]);
    let master = Server::start().unwrap();
    on_all(&servers, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    on_all(&servers, &["REPLICAOF", "NO", "ONE"]);
    assert_eq!(warnings(), [false, true, true]);
    on_all(&servers, &["ACL", "SETUSER", "default", "+time"]);
    assert_eq!(warnings(), [false; 3]);
}

/// Returns the remark on the persistence of `server` under `RestartGuard::TrustPersisted`, if any.
fn persistence_remark(server: &Server) -> Option<Finding> {
    let builder = unhurried().node(server.tcp_url()).restart_guard(RestartGuard::TrustPersisted);
    let report = builder.inspect().unwrap();
    assert!(report.has_quorum(), "{report:?}");
    let finding = report.findings.into_iter().find(|it| it.kind == FindingKind::NoPersistence)?;
    // A higher severity would change the exit code of `quorlock check`.
    assert_eq!(finding.severity, Severity::Remark);
    Some(finding)
}

#[test]
fn trusted_log_with_an_unreadable_sync_policy_is_a_remark() {
    let server = Server::builder().persistent(true).start().unwrap();
    if lacks(&server, ACL) {
        return;
    }
    server.command(&["ACL", "SETUSER", "default", "-config"]).unwrap();
    let finding = persistence_remark(&server).unwrap();
    assert!(finding.what.contains("appendfsync could not be read"), "{finding:?}");
    assert!(finding.remedy.contains("+config|get"), "{finding:?}");
    let report = guarded().node(server.tcp_url()).inspect().unwrap();
    assert!(report.findings.iter().all(|it| it.kind != FindingKind::NoPersistence), "{report:?}");
}

#[test]
fn trusted_log_that_is_not_always_synced_is_a_remark() {
    let server = Server::builder().persistent(true).start().unwrap();
    for (policy, skips_in_rewrite, named) in [
        ("always", "no", None),
        ("always", "yes", Some("(no-appendfsync-on-rewrite)")),
        ("everysec", "no", Some("(appendfsync)")),
        ("everysec", "yes", Some("(appendfsync)")),
    ] {
        server.command(&["CONFIG", "SET", "appendfsync", policy]).unwrap();
        server.command(&["CONFIG", "SET", "no-appendfsync-on-rewrite", skips_in_rewrite]).unwrap();
        let finding = persistence_remark(&server);
        assert_eq!(finding.is_some(), named.is_some(), "{policy}, {skips_in_rewrite}: {finding:?}");
        if let (Some(finding), Some(named)) = (finding, named) {
            assert!(finding.what.contains(named) && finding.means.contains("crash"), "{finding:?}");
            assert!(finding.remedy.contains("no-appendfsync-on-rewrite no"), "{finding:?}");
        }
    }
}
