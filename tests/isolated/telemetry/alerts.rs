//! Evaluates `docs/alerts.yml` with promtool.
//!
//! Series are in promtool's notation, with one sample per minute: `1x9` is ten samples of 1, `_x9`
//! is nine missing samples, and `stale` is the first scrape that lacks the series.

use std::{
    io::Write,
    ops::Range,
    process::{Command, Stdio},
};

use serde_json::json;

/// The alerts for rare events, each with a counter that triggers it.
const EVENTS: [(&str, &str); 4] = [
    ("QuorlockLost", r#"quorlock_lost_total{reason="expired"}"#),
    ("QuorlockNoQuorum", r#"quorlock_requests_total{outcome="no_quorum"}"#),
    ("QuorlockNodeFails", r#"quorlock_node_failures_total{node="n",reason="server"}"#),
    ("QuorlockNodeRestarted", r#"quorlock_node_restarts_total{node="n"}"#),
];
const NODE_DOWN: &str = r#"quorlock_node_down{node="n"}"#;
const TIMEOUTS: &str = r#"quorlock_requests_total{outcome="timed_out"}"#;

/// Asserts that in each of `minutes`, `alerts` fire if the minute is in `firing`, and nothing else
/// fires. A series without an `instance` label belongs to the instance `a`.
#[track_caller]
fn assert_alerts(
    series: &[(&str, &str)],
    minutes: Range<u32>,
    alerts: &[&str],
    firing: Range<u32>,
) {
    let input = |(name, values): &(&str, &str)| {
        let instance = if name.contains("instance=") { "" } else { r#"instance="a","# };
        json!({ "series": name.replace('{', &format!(r#"{{job="j",{instance}"#)), "values": values })
    };
    let check = |minute| {
        let alerts = alerts.iter().filter(|_| firing.contains(&minute));
        let sample = |name| json!({ "labels": format!(r#"{{alertname="{name}"}}"#), "value": 1 });
        json!({
            "expr": r#"count by (alertname) (ALERTS{alertstate="firing"})"#,
            "eval_time": format!("{minute}m"),
            "exp_samples": alerts.map(sample).collect::<Vec<_>>(),
        })
    };
    // JSON is valid YAML.
    let file = json!({
        "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/docs/alerts.yml")],
        "evaluation_interval": "1m",
        "tests": [{
            "interval": "1m",
            "input_series": series.iter().map(input).collect::<Vec<_>>(),
            "promql_expr_test": minutes.map(check).collect::<Vec<_>>(),
        }],
    });
    let mut command = Command::new("promtool");
    command.args(["test", "rules", "/dev/stdin"]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let Ok(mut child) = child else {
        return println!("skipped: there is no `promtool`");
    };
    child.stdin.take().unwrap().write_all(file.to_string().as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && !text.contains("WARNING"), "{series:?}\n{text}");
}

/// Gives all event counters the same `values`, and checks minutes 10 to 59.
#[track_caller]
fn assert_event_alerts(values: &str, others: &[(&str, &str)], firing: Range<u32>) {
    let series = [&EVENTS.map(|(_, counter)| (counter, values))[..], others].concat();
    assert_alerts(&series, 10..60, &EVENTS.map(|(alert, _)| alert), firing);
}

#[test]
fn failed_scrapes_do_not_raise_old_events_again() {
    for (counter, up, node_down) in [
        ("1x19 stale 1x40", "1x19 0 1x40", "0x19 stale 0x40"),
        ("1x19 stale _x19 1x20", "1x19 0x19 1x20", "0x19 stale _x19 0x20"),
        // Prometheus itself was down, so there are no staleness markers.
        ("1x19 _x20 1x20", "1x19 _x20 1x20", "0x19 _x20 0x20"),
    ] {
        assert_event_alerts(counter, &[], 0..0);
        let neighbor = (r#"up{instance="b"}"#, "1x60");
        assert_event_alerts(counter, &[("up{}", up), (NODE_DOWN, node_down), neighbor], 0..0);
    }
}

#[test]
fn first_and_later_events_fire_for_five_minutes() {
    assert_event_alerts("_x20 1x40", &[("up{}", "1x60")], 20..25);
    assert_event_alerts("1x19 2x40", &[("up{}", "1x60")], 20..25);
    // The event precedes the first scrape of a new process.
    assert_event_alerts("_x20 1x40", &[("up{}", "_x20 1x40")], 20..25);
}

#[test]
fn events_during_failed_scrapes_fire_afterwards() {
    assert_event_alerts("1x19 stale 2x40", &[("up{}", "1x19 0 1x40")], 21..26);
    assert_event_alerts("1x19 stale _x19 2x20", &[("up{}", "1x19 0x19 1x20")], 40..45);
}

#[test]
fn only_new_events_fire_after_a_process_restart() {
    let up = ("up{}", "1x19 0 1x40");
    assert_event_alerts("1x19 stale", &[up], 0..0);
    assert_event_alerts("3x19 stale 1x40", &[up], 21..26);
    // The counter returns with the value that it had before the restart.
    for scraped in [up, (NODE_DOWN, "0x19 stale 0x40")] {
        assert_event_alerts("1x19 stale _x19 1x20", &[scraped], 40..45);
    }
}

#[test]
fn routine_outcomes_do_not_fire() {
    let contended = (r#"quorlock_requests_total{outcome="contended"}"#, "_x9 1+50x50");
    let slow = (r#"quorlock_node_failures_total{node="n",reason="timeout"}"#, "_x9 1+50x50");
    assert_alerts(&[contended, slow, (NODE_DOWN, "0x9 1 stale _x3 0x50")], 0..60, &[], 0..0);
}

#[test]
fn node_problems_fire_despite_failed_scrapes() {
    assert_alerts(&[(NODE_DOWN, "0x9 1x9 0x9")], 0..30, &["QuorlockNodeDown"], 11..20);
    for (problem, alert, firing) in [
        ("evicts", "QuorlockNodeForgets", 10..81),
        ("unidentified", "QuorlockNodeForgets", 10..81),
        ("login_refused", "QuorlockRotationHalfWay", 70..81),
        ("stale_certificates", "QuorlockRotationHalfWay", 70..81),
    ] {
        let gauge = format!(r#"quorlock_node_problems{{node="n",problem="{problem}"}}"#);
        assert_alerts(&[(&gauge, "0x9 1x29 stale 1x39 0x9")], 0..90, &[alert], firing);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_timeouts_are_compared_with_the_day_before() {
    let successor = r#"quorlock_requests_total{instance="b",outcome="timed_out"}"#;
    let retired = (TIMEOUTS, "0+1x1400 stale");
    for (series, fires) in [
        (&[(TIMEOUTS, "0+1x1530")][..], false),
        (&[(TIMEOUTS, "0+1x1400 1403+3x130")], true),
        (&[(TIMEOUTS, "_x1400 1+1x124 stale 127+1x9")], true),
        (&[retired, (successor, "_x1400 1+1x130")], false),
        (&[retired, (successor, "_x1400 1+3x130")], true),
    ] {
        let alerts = if fires { &["QuorlockTimeouts"][..] } else { &[] };
        assert_alerts(series, 1520..1530, alerts, 1520..1530);
    }
}
