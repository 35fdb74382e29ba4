//! Lock and node metrics, read through the Prometheus exporters for `metrics` 0.25 and 0.24.

use std::{
    collections::BTreeSet,
    sync::{Mutex, OnceLock},
    thread,
};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    with_local_recorder,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use metrics_exporter_prometheus_018 as exporter_024;
use quorlock::{
    Builder,
    testing::{Data, Servers},
};
use test_support::{
    block_on, eventually,
    features::{HELLO, can},
    is_ready, ms, patient_shared, secs, unhurried,
};

/// Renders the Prometheus pages for `metrics` 0.25 and 0.24. The first call installs the recorders.
fn pages() -> [String; 2] {
    static HANDLES: OnceLock<(PrometheusHandle, exporter_024::PrometheusHandle)> = OnceLock::new();
    let (new, old) = HANDLES.get_or_init(|| {
        let new = PrometheusBuilder::new().install_recorder().unwrap();
        (new, exporter_024::PrometheusBuilder::new().install_recorder().unwrap())
    });
    [new.render(), old.render()]
}

/// Returns the value of the series with exactly these labels, once both exporters agree on it.
fn value(name: &str, labels: &[&str]) -> Option<f64> {
    let mut values = [None; 2];
    eventually(&format!("both exporters agree on {name} {labels:?}"), || {
        values = pages().map(|page| value_in(&page, name, labels));
        values[0] == values[1]
    });
    values[0]
}

fn value_in(page: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let mut lines = page.lines().filter_map(|line| line.rsplit_once(' '));
    let is_meant = |(series, _): &(&str, &str)| {
        let (of, given) = series.split_once('{').unwrap_or((series, ""));
        let given = given.trim_end_matches('}').split_terminator(',').collect::<BTreeSet<_>>();
        of == name && given.iter().eq(labels.iter().collect::<BTreeSet<_>>())
    };
    lines.find(is_meant).map(|(_, value)| value.parse().unwrap())
}

/// Returns a builder that reports every resource as `label` in metrics.
fn labelled(label: &'static str) -> Builder {
    unhurried().resource_in_metrics(move |_| Some(label.into()))
}

#[test]
fn requests_and_locks_are_counted() {
    pages();
    let servers = Servers::start(3).unwrap();
    let locker = labelled("counted").nodes(servers.tcp_urls()).connect().unwrap();
    let own = r#"resource="counted""#;
    let request = || locker.lock("orders/42");
    for _ in 0..3 {
        request().try_acquire().unwrap().release().unwrap();
    }
    let guard = request().try_acquire().unwrap();
    let waiting = request().timeout(secs(3600)).acquire_async();
    eventually("one has it and one waits", || {
        (value("quorlock_held", &[own]), value("quorlock_waiting", &[own]))
            == (Some(1.0), Some(1.0))
    });
    drop(waiting);
    request().try_acquire().unwrap_err();
    request().timeout(ms(1)).acquire().unwrap_err();
    drop(guard);
    // A lock that expires before its delivery is acquired, and counted, again.
    let lost =
        block_on(request().ttl(secs(2)).without_keep_alive().timeout(secs(60)).acquire_async())
            .unwrap();
    lost.lost_signal().wait();
    locker.close(secs(60)).unwrap();
    drop(lost);

    let count = |outcome| {
        value("quorlock_requests_total", &[own, &format!("outcome=\"{outcome}\"")]).unwrap_or(0.0)
    };
    let counts = ["acquired", "cancelled", "contended", "timed_out", "no_quorum"].map(count);
    assert_eq!(counts, [5.0, 1.0, 1.0, 1.0, 0.0]);
    assert_eq!(value("quorlock_lost_total", &[own, r#"reason="expired""#]), Some(1.0));
    assert_eq!(value("quorlock_wait_seconds_count", &[own]), Some(5.0));
    assert_eq!(value("quorlock_hold_seconds_count", &[own]), Some(5.0));
    assert_eq!(value("quorlock_held", &[own]), Some(0.0));
    assert_eq!(value("quorlock_waiting", &[own]), Some(0.0));
    assert!(!pages().concat().contains("orders/42"), "the resource itself");
}

#[test]
fn cache_hits_and_recalls_are_counted() {
    pages();
    let nodes = quorlock::testing::Cluster::new(3);
    let builder = labelled("cached").nodes(nodes.urls()).ttl(secs(3600));
    let locker = builder.clone().lease_cache(secs(3600)).connect().unwrap();
    (0..4).for_each(|_| locker.lock("r").acquire().unwrap().release().unwrap());
    drop(builder.connect().unwrap().lock("r").acquire().unwrap());
    assert_eq!(value("quorlock_cache_hits_total", &[]), Some(3.0));
    assert_eq!(value("quorlock_cache_recalls_total", &[]), Some(1.0));
}

/// Uses thread-local recorders, because other tests also update the series without a resource.
#[test]
fn each_exporter_works_alone_and_without_a_resource_label() {
    let servers = Servers::start(1).unwrap();
    let work = || {
        let locker = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
        let _guard = locker.lock("r").try_acquire().unwrap();
        locker.lock("r").try_acquire().unwrap_err();
        locker.lock("r").try_acquire().unwrap_err();
    };
    let new = PrometheusBuilder::new().build_recorder();
    with_local_recorder(&new, work);
    let old = exporter_024::PrometheusBuilder::new().build_recorder();
    metrics_024::with_local_recorder(&old, work);
    for page in [new.handle().render(), old.handle().render()] {
        for line in [
            "# HELP quorlock_held Locks that are currently held",
            "quorlock_held 0",
            "quorlock_hold_seconds_count 1",
            r#"quorlock_requests_total{outcome="acquired"} 1"#,
            r#"quorlock_requests_total{outcome="contended"} 2"#,
        ] {
            assert!(page.lines().any(|found| found == line), "{line}: {page}");
        }
    }
}

#[test]
fn queued_requests_are_counted_by_both_lockers() {
    pages();
    let servers = Servers::start(1).unwrap();
    let builder = labelled("queued").nodes(servers.tcp_urls()).timeout(secs(3600));
    let (locker, other) = (builder.clone().connect().unwrap(), patient_shared(servers.tcp_urls()));
    let names = ["queued_total", "queue_grants_total", "queue_wait_seconds_count"];
    let of = |name| value(&format!("quorlock_{name}"), &[r#"resource="queued""#]).unwrap_or(0.0);
    let hold = |resource| other.lock(resource).ttl(secs(3600)).try_acquire().unwrap();
    let wait_until_queued = |resource: &str| {
        let queue = format!("{resource}:wait-queue");
        eventually("it has joined", || servers[0].get(&queue).unwrap().is_some());
    };
    drop(locker.lock("free").acquire().unwrap());
    assert_eq!(names.map(of), [0.0; 3]);

    // A cancelled request has no wait time.
    let _held = hold("cancelled");
    let waiting = locker.lock("cancelled").acquire_async();
    eventually("it is counted", || of("queued_total") == 1.0);
    drop(waiting);

    // A request for several resources is woken by the queue but acquires the lock itself.
    let held = hold("one");
    let waiting = locker.lock_all(["one", "two"]).acquire_async();
    wait_until_queued("one");
    drop(held);
    let _both = block_on(waiting).unwrap();
    assert_eq!(names.map(of), [2.0, 0.0, 1.0]);

    let held = hold("local");
    thread::scope(|scope| {
        scope.spawn(|| drop(builder.connect_local().unwrap().lock("local").acquire().unwrap()));
        wait_until_queued("local");
        drop(held);
    });
    let grants = if can(&servers[0], HELLO) { 1.0 } else { of("queue_grants_total") };
    assert_eq!(names.map(of), [3.0, grants, 2.0]);
}

/// This includes requests that a closed locker drops.
#[test]
fn every_request_is_counted_with_an_outcome() {
    pages();
    let servers = Servers::start(3).unwrap();
    let locker = labelled("settled").nodes(servers.tcp_urls()).connect().unwrap();
    let token = locker.lock("r").try_acquire().unwrap().into_token();
    let guard = locker.lock("r").adopt(&token).unwrap();
    let waiting = locker.lock("r").timeout(secs(3600)).acquire_async();
    locker.lock("other").adopt(&token).unwrap_err();
    let closing = locker.clone().close_async(secs(60));
    block_on(waiting).unwrap_err();
    drop(guard);
    block_on(closing).unwrap();
    locker.lock("r").try_acquire().unwrap_err();

    let own = r#"resource="settled""#;
    let count = |outcome| value("quorlock_requests_total", &[own, outcome]);
    assert_eq!(count(r#"outcome="acquired""#), Some(2.0));
    assert_eq!(count(r#"outcome="not_held""#), Some(1.0));
    assert_eq!(count(r#"outcome="closed""#), Some(2.0));
    assert_eq!(value("quorlock_requests_total", &[own]), None);
    for gauge in ["quorlock_held", "quorlock_waiting"] {
        assert_eq!(value(gauge, &[own]), Some(0.0), "{gauge}");
    }
}

#[test]
fn node_restart_and_quarantine_are_counted() {
    pages();
    let mut servers = Servers::start(3).unwrap();
    let locker = labelled("restart").nodes(servers.tcp_urls()).ttl(secs(60)).connect().unwrap();
    eventually("all are there", || is_ready(&locker));
    let node = format!("node=\"{}\"", servers[0].tcp_url().trim_start_matches("redis://"));
    let of = |name| value(&format!("quorlock_node_{name}"), &[&node]);
    assert_eq!(of("down"), Some(0.0));
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    eventually("it was timed", || of("round_trip_seconds_count") > Some(0.0));

    servers[0].kill().unwrap();
    eventually("it is down", || of("down") == Some(1.0));
    // An acquire that waits for a reconnect may still be granted, so its vote is only pending.
    let mut failures = None;
    eventually("an attempt finds it down", || {
        let guard = locker.lock("r").try_acquire().unwrap();
        let error = guard.attempt().votes().next().unwrap().1.error().cloned();
        guard.release().unwrap();
        failures = ["io", "closed"].into_iter().find_map(|reason| {
            value("quorlock_node_failures_total", &[&node, &format!("reason={reason:?}")])
        });
        error.is_some()
    });
    assert_eq!(failures, Some(1.0));
    servers[0].restart(Data::Wipe).unwrap();
    eventually("it is back", || of("down") == Some(0.0));
    assert_eq!((of("restarts_total"), of("held_back_total")), (Some(1.0), Some(1.0)));
    for name in ["reconnects", "failures"] {
        let series = format!("quorlock_node_{name}_total{{{node},reason=\"");
        eventually(&series, || pages().iter().all(|page| page.contains(&series)));
    }
    // A dropped locker no longer contributes to the gauge.
    drop(labelled("restart").nodes(["redis://127.0.0.1:1"]).connect().unwrap_err());
    assert_eq!(value("quorlock_node_down", &[r#"node="127.0.0.1:1""#]), Some(0.0));
    drop(locker);
}

/// A recorder that collects each described metric as the start of its row in `docs/monitoring.md`.
#[derive(Default)]
struct Descriptions(Mutex<BTreeSet<String>>);

impl Descriptions {
    fn add(&self, name: &KeyName, kind: &str) {
        self.0.lock().unwrap().insert(format!("| `{}` | {kind} |", name.as_str()));
    }
}

impl Recorder for Descriptions {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.add(&name, "counter");
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.add(&name, "gauge");
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, _: SharedString) {
        self.add(&name, "histogram");
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[test]
fn docs_and_alerts_match_the_registered_metrics() {
    let descriptions = Descriptions::default();
    with_local_recorder(&descriptions, || {
        Builder::new().node("redis://127.0.0.1:1").connect_local().unwrap_err();
    });
    let there = descriptions.0.into_inner().unwrap();
    let page = include_str!("../../../docs/monitoring.md");
    let rows = page.lines().filter(|line| line.starts_with("| `quorlock_"));
    let begin = |row: &str| row.split_inclusive('|').take(3).collect::<String>();
    assert_eq!(rows.map(begin).collect::<BTreeSet<_>>(), there);

    let alerts = include_str!("../../../docs/alerts.yml");
    let words = alerts.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
    for name in words.filter(|word| word.starts_with("quorlock_")) {
        assert!(there.iter().any(|row| row.contains(&format!("`{name}`"))), "{name}");
    }
    let runbook = include_str!("../../../docs/troubleshooting.md").lines();
    let explained = runbook.filter_map(|row| row.strip_prefix("| `Quorlock")?.split('`').next());
    let defined = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: Quorlock"));
    assert_eq!(defined.collect::<BTreeSet<_>>(), explained.collect());
}
