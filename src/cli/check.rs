//! `quorlock check`: inspects every node and reports problems with their remedies.

use std::{
    io::{IsTerminal, stdout},
    thread,
    time::Duration,
};

use clap::Args;
use serde::Serialize;

use crate::{
    NodeError, NodeReport, Reached, Report, Settings, Severity,
    cli::{
        config::{Config, NodeArgs, Scope},
        escape::printable,
        exit::{self, Failure},
        output::{duration, print},
        parse,
    },
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(flatten)]
    nodes: NodeArgs,

    /// Print one line of JSON for each group of nodes.
    #[arg(long)]
    json: bool,

    /// Repeat the check at this interval until interrupted.
    #[arg(long, value_name = "DURATION", allow_negative_numbers = true, value_parser = parse::nonzero_duration)]
    watch: Option<Duration>,
}

/// One line of `--json` output: the report for one group of nodes.
#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: &'a Option<String>,
    #[serde(flatten)]
    report: &'a Report,
}

/// Returns the help text that follows the options.
pub(crate) fn help() -> String {
    format!("{}\n\n{JSON_HELP}", exit::check_help())
}

pub(crate) fn main(options: &Options) -> Result<u8, Failure> {
    let config = Config::load(&options.nodes, Settings::default(), Scope::Diagnose)?;
    // The command caches nothing, but a service that shares its configuration may.
    let lease_cache = config.settings().lease_cache.unwrap_or_default();
    loop {
        let reports = config.query_groups(|group| group.lease_cache(lease_cache).inspect())?;
        let mut text = String::new();
        for (group, report) in &reports {
            if options.json {
                let line = serde_json::to_string(&JsonLine { group, report });
                text += &(line.map_err(Failure::system)? + "\n");
            } else {
                text.extend(group.iter().map(|name| format!("group {}\n", printable(name))));
                text += &render(report);
            }
        }
        let Some(interval) = options.watch else {
            print(text)?;
            let nodes = reports.iter().flat_map(|(_, report)| &report.nodes);
            config.explain_rejected_password(nodes.filter_map(|node| node.error.as_ref()));
            return Ok(reports.iter().map(|(_, report)| exit_code(report)).max().unwrap_or(0));
        };
        let clear = if stdout().is_terminal() && !options.json { CLEAR } else { "" };
        print(format!("{clear}{text}"))?;
        thread::sleep(interval);
    }
}

fn exit_code(report: &Report) -> u8 {
    match report.severity() {
        _ if !report.has_quorum() => exit::NO_QUORUM,
        None | Some(Severity::Remark) => 0,
        Some(_) => exit::FINDINGS,
    }
}

fn render(report: &Report) -> String {
    let width = report.nodes.iter().map(|node| node.name.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for node in &report.nodes {
        let vote = if node.has_vote { "votes" } else { "no vote" };
        lines.push(format!("{:width$}  {vote:7}  {}", node.name, describe_node(node)));
    }
    for finding in &report.findings {
        let severity = name(finding.severity);
        let kind = name(finding.kind);
        let colon = if finding.nodes.is_empty() { "" } else { ": " };
        let nodes = finding.nodes.join(", ") + colon;
        lines.extend([String::new(), format!("{severity} [{kind}] {nodes}{}", finding.what)]);
        lines.extend([format!("  {}", finding.means), format!("  {}", finding.remedy)]);
    }
    let Report { votes, quorum, nodes, .. } = report;
    lines.push(String::new());
    lines.push(format!("{votes} of {} nodes have a vote (need {quorum})", nodes.len()));
    // Versions and certificate issuers come from the servers and may contain any characters.
    lines.into_iter().map(|line| printable(line) + "\n").collect()
}

/// Returns the name that `--json` uses for an enum variant.
fn name(it: impl Serialize) -> String {
    let name = serde_json::to_value(it).unwrap_or_default();
    name.as_str().unwrap_or_default().into()
}

/// Returns a one-line summary of a node, or the error that prevented its inspection.
fn describe_node(node: &NodeReport) -> String {
    if let Some(error) = &node.error {
        return match (node.reached, error) {
            (Reached::Address, _) => format!("cannot connect: {error}"),
            (Reached::Port, NodeError::Timeout) => {
                "connected, but the TLS handshake timed out".into()
            }
            (Reached::Channel, NodeError::Timeout) => {
                "connected, but the handshake timed out".into()
            }
            _ => error.to_string(),
        };
    }
    let size = |bytes: &u64| format!("{} MiB", bytes.div_ceil(1 << 20));
    let policy = node.eviction_policy.as_deref().unwrap_or("unknown policy");
    let facts = [
        node.master.as_ref().map(|master| format!("at {master}")),
        node.round_trip.map(|time| format!("{time:.1?}")),
        node.server.as_deref().map(String::from),
        node.role.as_deref().map(String::from),
        node.uptime.map(|time| format!("up {}", duration(time))),
        node.memory_bytes.as_ref().map(|used| match &node.memory_bytes_max {
            Some(0) => size(used),
            Some(max) => format!("{} of {} ({policy})", size(used), size(max)),
            None => format!("{} ({policy})", size(used)),
        }),
        node.append_only.map(|is_kept| match &node.appendfsync {
            Some(when) if is_kept => format!("appendfsync {when}"),
            _ => format!("appendonly {}", if is_kept { "yes" } else { "no" }),
        }),
        node.clock.map(|clock| {
            let sign = if clock.ahead_secs < 0.0 { '-' } else { '+' };
            let [ahead, uncertainty] = [clock.ahead_secs.abs(), clock.uncertainty_secs]
                .map(|secs| Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX));
            format!("clock {sign}{ahead:.1?} ±{uncertainty:.1?}")
        }),
        node.tls.as_ref().map(|tls| {
            format!("{} by {}, for another {}", tls.version, tls.issuer, duration(tls.left))
        }),
    ];
    facts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Escape sequence that clears the screen and moves the cursor to the top, as `watch(1)` does.
const CLEAR: &str = "\x1b[H\x1b[2J";

const JSON_HELP: &str = r#"JSON format (--json), written on one line for each group of nodes, with times in
seconds. A value that a node does not report is null:
  {
    "group": "a",
    "votes": 2,
    "quorum": 2,
    "findings": [{
      "severity": "fault",
      "kind": "unreachable",
      "nodes": ["10.0.0.3:6379"],
      "what": "Connection refused (os error 111)",
      "means": "The node cannot vote, so locks tolerate one failure less.",
      "remedy": "Check that the server is running, and ..."
    }],
    "nodes": [{
      "name": "10.0.0.1:6379",
      "master": null,
      "has_vote": true,
      "reached": "server",
      "error": null,
      "stays_away_secs": null,
      "round_trip_secs": 0.0002,
      "tls": {
        "version": "TLSv1.3",
        "issuer": "Our CA",
        "left_secs": 5000000.0,
        "lifetime_secs": 7776000.0
      },
      "server": "redis 7.0.15",
      "role": "master",
      "cluster": false,
      "uptime_secs": 86400.0,
      "run_ids": ["b8e1..."],
      "replication_id": "77c0...",
      "replicas": 0,
      "needs_replicas": false,
      "clock": {"ahead_secs": -0.0001, "uncertainty_secs": 0.0001},
      "append_only": true,
      "appendfsync": "everysec",
      "memory_bytes": 1048576,
      "memory_bytes_max": 0,
      "eviction_policy": "noeviction",
      "scripts": true,
      "interleaves_scripts": null,
      "tells": true,
      "fast_handoff": true,
      "missing_rights": ["+time"]
    }]
  }
  group     present only if resources are sharded over groups
  severity  fault, warning or remark
  master    the current master's address, or null for a single server
  reached   how far the connection got: nothing (the name did not resolve),
            address, port (TLS failed), channel (no reply) or server
  tls       null if the connection does not use TLS
  tells     whether the node sends invalidation notifications
  interleaves_scripts  whether a script was seen not to be atomic, if tested
  stays_away_secs  the remaining quarantine after a restart or failover"#;
