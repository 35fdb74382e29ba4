//! Detects the optional features of the server under test.

use quorlock::{
    Finding, FindingKind, Report,
    testing::{Answer, Server},
};

/// Probe for ACL users.
pub const ACL: &[&str] = &["ACL", "WHOAMI"];
/// Probe for ACL rules that deny one subcommand. Without them, the ACL log names only the command.
pub const SUBCOMMAND_RULES: &[&str] = &["ACL", "SETUSER", "probe", "-client|caching"];
/// Probe for `CLIENT INFO`, without which a new server always has the full quarantine.
pub const CLIENT_INFO: &[&str] = &["CLIENT", "INFO"];
/// Probe for `HELLO`, which negotiates RESP3.
pub const HELLO: &[&str] = &["HELLO", "2"];
/// Probe for redirection of notifications to another connection.
pub const REDIRECTION: &[&str] = &["CLIENT", "GETREDIR"];
/// Probe for shard channels. Unlike `SPUBLISH`, it works on any server of a cluster.
pub const SHARD_CHANNELS: &[&str] = &["PUBSUB", "SHARDCHANNELS"];
/// Probe for key invalidation notifications.
pub const TRACKING: &[&str] = &["CLIENT", "TRACKING", "OFF"];

/// Returns the server's native compare-and-delete command, if it has one.
pub fn own_release(server: &Server) -> Option<&'static str> {
    ["delex", "delifeq"].into_iter().find(|command| is_known(server, command))
}

/// Returns `true` if `COMMAND DOCS` lists `command`. Does not run the command.
fn is_known(server: &Server, command: &str) -> bool {
    let answer = server.command(&["COMMAND", "DOCS", command]).expect("an answer");
    matches!(answer, Answer::Array(_)) && format!("{answer:?}").to_lowercase().contains(command)
}

/// Returns `true` if the server replies to the probe `feature` without an error.
pub fn can(server: &Server, feature: &[&str]) -> bool {
    !matches!(server.command(feature).expect("an answer"), Answer::Error(_))
}

/// Returns `true` and prints a `skipped:` line if the server lacks `feature`. The calling test
/// should then return.
pub fn lacks(server: &Server, feature: &[&str]) -> bool {
    let lacks = !can(server, feature);
    if lacks {
        println!("skipped: this server knows no {}", feature.join(" "));
    }
    lacks
}

/// Returns `true` if `INFO` has the server's clock. Otherwise its age is known only in whole seconds.
pub fn reports_clock(server: &Server) -> bool {
    crate::info(server, "server").contains("server_time_usec")
}

/// Returns `true` and prints a `skipped:` line if scripts ignore `min-replicas-to-write`, as they do
/// before Redis 7. The server must have no replica.
pub fn scripts_ignore_min_replicas(server: &Server) -> bool {
    require_replicas(server, "1");
    let can_write = can(server, &["EVAL", "return redis.call('DEL', 'unused')", "0"]);
    require_replicas(server, "0");
    if can_write {
        println!("skipped: this server lets scripts write despite min-replicas-to-write");
    }
    can_write
}

/// Makes the server reject writes while it has fewer than `count` replicas.
pub fn require_replicas(server: &Server, count: &str) {
    server.command(&["CONFIG", "SET", "min-replicas-to-write", count]).expect("a reply");
}

/// Returns the findings of `report`, except the one that every Redis 5 causes by lacking RESP3.
pub fn findings(report: &Report) -> impl Iterator<Item = &Finding> {
    let mut servers = report.nodes.iter().filter_map(|node| node.server.as_deref());
    let is_redis_5 = servers.any(|server| server.starts_with("redis 5."));
    report.findings.iter().filter(move |it| !is_redis_5 || it.kind != FindingKind::SlowHandoff)
}
