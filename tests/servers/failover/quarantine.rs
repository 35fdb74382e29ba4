//! Events that start a quarantine, events that must not, and the time from which it is counted.

use std::{
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use quorlock::{
    AcquireError, Builder, FindingKind, NodeError, RestartGuard,
    testing::{Data, Server},
};
use test_support::{cluster::Cluster, eventually, info, secs, unhurried};

use crate::failover::fleet::{Pair, monitor, service_url};

const MARKER: &str = "quorlock:run";

/// Returns a builder whose quarantine outlasts any test.
fn builder(url: &str) -> Builder {
    unhurried().node(url).ttl(secs(600))
}

/// Returns `true` if a new client is refused `resource` because of a quarantine.
fn is_quarantined(builder: Builder, resource: &str) -> bool {
    match builder.connect_local().unwrap().lock(resource).try_acquire() {
        Ok(guard) => guard.release().map(|()| false).unwrap(),
        Err(AcquireError::NoQuorum(attempt))
            if attempt
                .votes()
                .all(|(_, vote)| matches!(vote.error(), Some(NodeError::Restarted { .. }))) =>
        {
            true
        }
        Err(error) => panic!("{error}"),
    }
}

/// Ends the quarantine by moving the marker's time into the distant past.
fn backdate_marker(server: &Server) {
    let marker = server.get(MARKER).unwrap().unwrap();
    let since = marker.split(' ').nth(2).unwrap();
    server.command(&["SET", MARKER, &marker.replace(since, "1000")]).unwrap();
}

fn free_backlog(server: &Server) {
    server.command(&["CONFIG", "SET", "repl-backlog-ttl", "1"]).unwrap();
    eventually("the backlog is freed", || {
        info(server, "replication").contains("repl_backlog_active:0")
    });
}

fn start_server() -> Server {
    Server::builder().config("repl-diskless-sync-delay", "0").start().unwrap()
}

fn replicate(replica: &Server, master: &Server) {
    replica.command(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).unwrap();
    eventually("the replica is in sync", || {
        info(replica, "replication").contains("link_status:up")
    });
}

#[test]
fn freed_backlog_does_not_quarantine_a_sentinel_master() {
    let (old, master) = (start_server(), start_server());
    replicate(&master, &old);
    master.command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    let sentinel = monitor(&master);
    let url = service_url(&[sentinel.port()]);
    assert!(is_quarantined(builder(&url), "r"));
    backdate_marker(&master);
    let running = builder(&url).connect().unwrap();
    free_backlog(&master);
    assert!(!is_quarantined(builder(&url), "r"));

    // Released clients compute this name and leave the marker alone if it matches.
    let process = info(&master, "server").split_once("run_id:").unwrap().1[..20].to_owned();
    let expected = format!("run {process}{} 1000 again", "0".repeat(20));
    assert_eq!(master.get(MARKER).unwrap(), Some(expected));

    master.command(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
    running.lock("s").timeout(secs(60)).acquire().unwrap().release().unwrap();
    assert_eq!(running.stats().unwrap().nodes[0].restarts, 0);
}

#[test]
fn freed_backlog_does_not_quarantine_a_cluster_master() {
    let mut cluster = Cluster::start(3, &[0]);
    let (resource, url) = (cluster.name_at(0), cluster.url_by(&[1, 2]));
    cluster.servers[0].kill().unwrap();
    let promoted = &cluster.servers[3];
    promoted.command(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    let old_port = format!("({})", cluster.servers[0].port());
    eventually("every master knows of the failover", || {
        let slots = |server: &Server| format!("{:?}", server.command(&["CLUSTER", "SLOTS"]));
        cluster.servers[1..].iter().all(|server| !slots(server).contains(&old_port))
    });
    cluster.await_ok();
    assert!(is_quarantined(builder(&url), &resource));
    let short = || builder(&url).ttl(secs(2)).timeout(secs(60));
    short().connect().unwrap().lock(&resource).acquire().unwrap().release().unwrap();
    free_backlog(promoted);
    assert!(!is_quarantined(short(), &resource));
}

/// The first replica of a master without a backlog also clears `master_replid2`.
#[test]
fn second_promotion_is_not_mistaken_for_a_freed_backlog() {
    let (master, replica) = (start_server(), start_server());
    let promote = || {
        master.command(&["REPLICAOF", "127.0.0.1", "1"]).unwrap();
        master.command(&["REPLICAOF", "NO", "ONE"]).unwrap();
    };
    promote();
    let sentinel = monitor(&master);
    let url = service_url(&[sentinel.port()]);
    assert!(is_quarantined(builder(&url), "r"));
    backdate_marker(&master);
    promote();
    replicate(&replica, &master);
    assert!(is_quarantined(builder(&url), "r"));
}

/// Covers fault S18.
#[test]
fn quarantine_is_counted_from_a_failover_that_no_client_saw() {
    let pair = &Pair::start_some(1)[0];
    let before = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    pair.switch();
    pair.wait_until_named(1);
    // The quarantine is the TTL plus five seconds.
    thread::sleep(secs(8));
    assert!(!is_quarantined(builder(&pair.url()).ttl(secs(2)), "r"));
    assert!(is_quarantined(builder(&pair.url()), "r"));
    let marker = pair.servers[1].get(MARKER).unwrap().unwrap();
    let since: u128 = marker.split(' ').nth(2).unwrap().parse().unwrap();
    assert!(since >= before, "{marker} predates the failover at {before}");
}

#[test]
fn restart_without_failover_or_data_starts_a_quarantine() {
    let mut master = start_server();
    let sentinel = monitor(&master);
    let url = service_url(&[sentinel.port()]);
    // A master that starts within five seconds of its sentinels counts as new.
    thread::sleep(secs(7));
    assert!(!is_quarantined(builder(&url), "r"));
    master.restart(Data::Wipe).unwrap();
    assert!(is_quarantined(builder(&url), "r"));
    master.restart(Data::Wipe).unwrap();
    assert!(!builder(&url).inspect().unwrap().has_quorum());
}

#[test]
fn check_reports_restart_risks_for_every_node_type() {
    let (master, cluster) = (start_server(), Cluster::start(3, &[]));
    let sentinel = monitor(&master);
    for url in [master.tcp_url(), service_url(&[sentinel.port()]), cluster.url()] {
        let report = builder(&url).restart_guard(RestartGuard::AfterChange).inspect().unwrap();
        let kinds = report.findings.iter().map(|finding| finding.kind);
        // Cluster mode and Redis 5 add this finding, which is unrelated to restarts.
        let kinds: Vec<_> = kinds.filter(|kind| *kind != FindingKind::SlowHandoff).collect();
        assert_eq!(kinds, [FindingKind::Young, FindingKind::NoPersistence], "{url}");
    }
}
