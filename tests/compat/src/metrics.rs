//! Metric names, kinds, units and labels, as a recorder receives them.

use std::time::{Duration, Instant};

use quorlock::testing::{Data, Server};
use serde_json::Value;

use crate::support::{Build, Facts, Probe, assert_granted, eventually};

#[test]
fn metrics_are_preserved() {
    // Waiting for the expected series ensures that the scenario produces all of them.
    let mut old = record(Build::Release, &documented());
    // Node names and the reasons for node failures vary between runs.
    old.retain(|fact| !fact.contains(" value node="));
    old.retain(|fact| !(fact.contains("_node_") && fact.contains(" value reason=")));
    record(Build::Current, &old);
}

/// Reads the metrics and their labels from the table in the release's monitoring page.
fn documented() -> Facts {
    let mut facts = Facts::new();
    let page = Build::Release.source("docs/monitoring.md").replace('`', "");
    for row in page.lines().filter(|line| line.starts_with("| quorlock_")) {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let (name, kind, labels) = (cells[1], cells[2], cells[4]);
        // A metric without labels is compared by its description: kind, name and unit.
        let labels = labels.split(", ").filter(|label| !label.is_empty());
        facts.extend(labels.map(|label| format!("{kind} {name} label {label}")));
    }
    assert!(!facts.is_empty(), "the release documents no metrics");
    facts.extend(facts.clone().iter().map(|fact| format!("0.24 {fact}")));
    facts
}

/// Runs a scenario that produces every metric, and waits until the expected facts are recorded.
fn record(build: Build, expected: &Facts) -> Facts {
    let builder =
        Server::builder().config("maxmemory", "1gb").config("maxmemory-policy", "allkeys-lru");
    let mut server = builder.start().unwrap();
    let [mut probe, mut rival] = [(); 2].map(|()| Probe::start(build, &[server.tcp_url()]));

    rival.acquire("exclusive contended");
    probe.expect_taken("exclusive contended");
    probe.request("brief exclusive contended");
    assert!(probe.request("metrics").contains("outcome=timed_out"), "{build} counts no timeout");

    assert_granted(|| {
        let before = queue_grants(&mut probe);
        let age = pass_lock(&mut rival, &mut probe);
        let is_granted = queue_grants(&mut probe) > before;
        pass_lock(&mut probe, &mut rival);
        is_granted.then_some(()).ok_or((format!("{build} gets no lock from the queue"), age))
    });

    probe.acquire("exclusive lost");
    server.take_away("locks/lost").unwrap();
    assert_ne!(probe.request("extend"), "ok");

    server.kill().unwrap();
    probe.request("try exclusive down");
    server.restart(Data::Wipe).unwrap();
    eventually(|| {
        probe.request("try exclusive restarted");
        let facts: Facts = serde_json::from_str(&probe.request("metrics")).unwrap();
        let missing: Vec<_> = expected.difference(&facts).cloned().collect();
        missing.is_empty().then_some(facts).ok_or(format!("{build} does not record {missing:#?}"))
    })
}

/// Queues `waiter` behind `holder`, which then releases the lock. Returns how long that took.
fn pass_lock(holder: &mut Probe, waiter: &mut Probe) -> Duration {
    let start = Instant::now();
    waiter.send("wait exclusive contended");
    let is_queued = |waiters: String| (waiters != "[]").then_some(());
    eventually(|| is_queued(holder.request("waiters contended")).ok_or("no waiter".into()));
    holder.release();
    waiter.expect_held();
    start.elapsed()
}

fn queue_grants(probe: &mut Probe) -> u64 {
    let stats: Value = serde_json::from_str(&probe.request("stats")).unwrap();
    stats["queue_grants"].as_u64().unwrap_or_else(|| panic!("no queue_grants in {stats}"))
}
