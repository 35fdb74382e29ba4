//! The rules that derive findings from node reports. Each rule is a pure function.
//!
//! Operators ignore a check that raises false alarms. A rule therefore reports only what is both
//! certain and useful. An unknown value is at most a remark, and only if safety depends on it.

mod eviction;
mod features;
#[cfg(test)]
mod tests;
mod uptime;

use std::{io, time::Duration};

use super::finding::{Finding, FindingKind as Kind, Severity, finding};
use crate::{
    api::request::tolerated_outage,
    config::{Config, KeepAlive, RestartGuard},
    error::{NodeError, ProtocolError},
    io::driver::sentinels::Census,
    redlock::{
        rules::{FAILOVER_TTL_MIN, stop_time},
        wire::{
            acl::{
                FAST_HANDOFF, FEATURES, Feature, LACKS, LOCKS, Permission, SCRIPTS, SLOT_MIGRATION,
                Scope, WAIT_QUEUE, WATCHING,
            },
            server_error::ServerError,
        },
    },
    types::{
        Clock, NodeReport, Reached,
        node_report::{Counters, LockFeature},
        node_timeout::widen,
    },
};

/// Runs all health checks on the node reports and returns the findings, most severe first.
/// Identical findings for several nodes are merged into one.
pub(super) fn findings(nodes: &[NodeReport], config: &Config) -> Vec<Finding> {
    let mut found: Vec<Finding> = Vec::new();
    let per_node = nodes.iter().flat_map(|node| node_findings(node, config));
    // These are not among the `node_findings`, because they must not affect `worst_master`.
    let per_node = per_node.chain(nodes.iter().filter_map(slow_handoff));
    let per_node = per_node.chain(nodes.iter().filter_map(two_masters));
    let per_node = per_node.chain(nodes.iter().filter_map(|node| no_lease_cache(node, config)));
    let cross_node = duplicate_servers(nodes)
        .into_iter()
        .chain(features::findings(nodes, config))
        .chain(clocks(nodes))
        .chain(short_ttl(config))
        .chain(recent_restarts(nodes, config));
    for finding in per_node.chain(cross_node).chain(even_node_count(nodes.len())) {
        let is_same = |known: &&mut Finding| {
            (known.kind, &known.what, &known.remedy)
                == (finding.kind, &finding.what, &finding.remedy)
        };
        match found.iter_mut().find(is_same) {
            Some(known) => known.nodes.extend(finding.nodes),
            None => found.push(finding),
        }
    }
    found.sort_by_key(|finding| (finding.severity, finding.kind));
    found
}

/// Returns the report of the least healthy of a node's `masters`. A Redis Cluster counts as one
/// node, and each of its masters stores some of the locks, so the worst one represents the node.
pub(super) fn worst_master(masters: Vec<NodeReport>, config: &Config) -> NodeReport {
    let severity = |node: &NodeReport| {
        let worst = node_findings(node, config).map(|finding| finding.severity).min();
        // Rank masters that cannot vote first, then by their most severe finding. Among equals,
        // prefer one on which a feature fails, and then one that was restarted recently.
        let rank = (worst.unwrap_or(Severity::Remark), node.failures.is_empty(), worst.is_none());
        (has_vote(node, &[], config), rank, !restarted_recently(node, config))
    };
    masters.into_iter().min_by_key(severity).unwrap_or_default()
}

/// Returns `true` if `node` can vote on a new lock. It cannot if it is the same server as one of
/// the `earlier` nodes, because a server has only one vote.
pub(super) fn has_vote(node: &NodeReport, earlier: &[NodeReport], config: &Config) -> bool {
    let is_usable =
        node.error.is_none() && node.stays_away.is_none() && slow(node, config).is_none();
    is_usable && !earlier.iter().any(|other| are_same_server(other, node))
}

/// Runs the health checks that examine one node at a time.
fn node_findings(node: &NodeReport, config: &Config) -> impl Iterator<Item = Finding> {
    let found = [
        no_vote(node, config),
        several_servers(node),
        script_atomicity(node),
        slow(node, config),
        eviction::finding_for(node),
        memory(node),
        certificate(node),
        persistence(node, config),
        unguarded_failover(node, config),
        undated_promotion(node, config),
        hidden_failover(node, config),
        lone_replica(node),
        uptime::finding_for(node, config),
    ];
    let found = found.into_iter().flatten().chain(missing_permissions(node));
    found.map(|finding| for_node(node, finding))
}

/// Returns `finding` with `node` as its only affected node.
fn for_node(node: &NodeReport, finding: Finding) -> Finding {
    Finding { nodes: vec![node.name.clone()], ..finding }
}

/// Reports the error that prevents a node from voting.
fn no_vote(node: &NodeReport, config: &Config) -> Option<Finding> {
    let error = node.error.as_ref()?;
    let (kind, remedy) = discovery_failure(node, config).or_else(|| classify_error(node, error))?;
    let means = "The node cannot vote, so locks tolerate one failure less.";
    Some(finding(Severity::Fault, kind, error.to_string(), means, remedy))
}

/// Classifies a node's error and returns the finding kind with its remedy.
///
/// Returns `None` if `missing_permissions` already reports a fault for the node. The missing
/// permissions are then assumed to have caused the error.
fn classify_error(node: &NodeReport, error: &NodeError) -> Option<(Kind, &'static str)> {
    if missing_permissions(node).iter().any(|finding| finding.severity == Severity::Fault) {
        return None;
    }
    let server_error = ServerError::from_node_error(error);
    let is_cluster_error = matches!(
        server_error,
        Some(ServerError::CrossSlot | ServerError::ClusterUnavailable | ServerError::Moved)
    );
    let io_kind = if let NodeError::Io(error) = error { Some(error.kind()) } else { None };
    // A refused connection means that the node went down after the first connection.
    let is_silent =
        matches!(error, NodeError::Timeout) || io_kind == Some(io::ErrorKind::ConnectionRefused);
    // Connect timeouts are reported as `NodeError::Timeout`, so an I/O timeout comes from reading a
    // password or certificate file.
    let is_file_timeout = io_kind == Some(io::ErrorKind::TimedOut);
    // A TLS port responds to plain text with an alert (0x15) or handshake (0x16) record, or closes
    // the connection.
    let is_hung_up = match error {
        NodeError::Protocol(error) => matches!(error, ProtocolError::BadTypeByte(0x15 | 0x16)),
        error => matches!(error, NodeError::Closed | NodeError::Io(_)),
    };
    Some(match node.reached {
        _ if server_error == Some(ServerError::DatabaseDenied) => (
            Kind::Rights,
            "End the URL with the number of a database that the user may use, or ACL SETUSER USER db=NUMBER. The default database is 0.",
        ),
        _ if matches!(error, NodeError::Auth(text) if text.contains(LACKS) || text.contains("NOPERM")) => {
            (Kind::Rights, "Grant the permission with ACL SETUSER, on every server of the node.")
        }
        _ if matches!(error, NodeError::Auth(_)) => (
            Kind::Login,
            "Set the user and password in the URL, with `password_file`, or in QUORLOCK_USER and QUORLOCK_PASSWORD.",
        ),
        Reached::Nothing => {
            (Kind::UnknownHost, "Check the host name in the URL and this machine's DNS settings.")
        }
        Reached::Address if is_file_timeout => (
            Kind::UnreadFiles,
            "Check that the files are readable. They may be on a network mount that hangs.",
        ),
        // The server closed the connection without an alert, so nothing points to a certificate.
        Reached::Port if io_kind == Some(io::ErrorKind::ConnectionAborted) => {
            (Kind::Tls, TLS_CLOSED_REMEDY)
        }
        Reached::Port => (Kind::Tls, TLS_REMEDY),
        // In TLS 1.3, the server rejects a client certificate only after the client has finished
        // its handshake.
        Reached::Channel if matches!(error, NodeError::Config(_)) => (Kind::Tls, TLS_REMEDY),
        Reached::Address => (Kind::Unreachable, UNREACHABLE_REMEDY),
        Reached::Channel if is_silent => (Kind::Unreachable, UNREACHABLE_REMEDY),
        Reached::Channel if is_hung_up && node.tls.is_none() => (
            Kind::WantsTls,
            "If the port expects TLS, use rediss:// in the URL. If it is a proxy, check that its server is running.",
        ),
        _ if is_cluster_error || node.cluster == Some(true) && error.is_permanent() => (
            Kind::Cluster,
            "Configure the whole cluster as one node with redis+cluster://, or use a standalone server.",
        ),
        _ if node.role.as_ref().is_some_and(|role| **role != *"master")
            || server_error == Some(ServerError::Replica) =>
        {
            (Kind::Replica, "Replace the node with an independent master.")
        }
        _ => (Kind::Refuses, "Fix the reported error. The server's log may have details."),
    })
}

const TLS_REMEDY: &str = "Check that the port expects TLS, and that `ca`, `pin`, `cert`, `key` and `server_name` are correct.";
const TLS_CLOSED_REMEDY: &str = "Check that the server has fewer clients than `maxclients`, and that the port expects TLS. If it is a proxy, check that its server is running.";
const UNREACHABLE_REMEDY: &str = "Check that the server is running, and that its port is correct and reachable from this machine.";

fn several_servers(node: &NodeReport) -> Option<Finding> {
    (node.run_ids.len() > 1).then(|| {
        finding(
            Severity::Fault,
            Kind::SeveralServers,
            "several servers behind one address",
            "Clients that reach different servers can hold the same lock.",
            "Use each server's own address instead of a load balancer.",
        )
    })
}

/// Reports a server whose scripts are not atomic. Garnet is reported even if the test saw nothing,
/// because the test can miss the fault and Garnet does not reveal the option that prevents it.
fn script_atomicity(node: &NodeReport) -> Option<Finding> {
    let is_garnet = node.server.as_deref().is_some_and(|server| server.starts_with("garnet "));
    let (severity, what) = match node.interleaves_scripts {
        Some(true) => (Severity::Fault, "scripts do not run atomically"),
        _ if is_garnet && node.scripts == Some(true) => (
            Severity::Warning,
            "Garnet runs scripts atomically only with an option that cannot be verified",
        ),
        _ => return None,
    };
    Some(finding(
        severity,
        Kind::ScriptAtomicity,
        what,
        "If other commands run in the middle of a script, two clients can hold the same lock.",
        "Use a server with atomic scripts. Start Garnet with --lua --lua-transaction-mode.",
    ))
}

fn slow(node: &NodeReport, config: &Config) -> Option<Finding> {
    let round_trip = node.round_trip?;
    let mut timeout = config.node_timeout_for(config.ttl);
    if config.nodes.iter().any(|it| it.name() == &*node.name && config.adapts_timeout(it)) {
        timeout = widen(timeout, round_trip, config.ttl);
    }
    if round_trip < timeout {
        return None;
    }
    Some(finding(
        Severity::Fault,
        Kind::Slow,
        format!("a round trip takes {round_trip:.1?}, but the node timeout is {timeout:.1?}"),
        "The node's votes arrive too late and count as failed.",
        "Set `node_timeout` to several round trips, or use closer nodes.",
    ))
}

fn short_ttl(config: &Config) -> Option<Finding> {
    if !config.has_failover_window() || config.ttl >= FAILOVER_TTL_MIN {
        return None;
    }
    let tolerated =
        tolerated_outage(config.ttl, KeepAlive::default(), stop_time(config.ttl), config);
    let means = match tolerated {
        Duration::ZERO => "Any failover can end the held locks, even with keep-alive.".into(),
        pause => {
            format!("A failover that pauses writes for over {pause:.1?} can end the held locks.")
        }
    };
    Some(finding(
        Severity::Remark,
        Kind::ShortTtl,
        format!("a TTL of {:?} is too short for a failover of the only node", config.ttl),
        &means,
        format!(
            "Raise `ttl` and any `ttl_max` to {FAILOVER_TTL_MIN:?} or more, or use three nodes."
        ),
    ))
}

/// Warns about a nearly full node. Names its fencing counters if they use a quarter of the memory.
fn memory(node: &NodeReport) -> Option<Finding> {
    let used = node.memory_bytes?;
    if !node.is_nearly_full() || eviction::active_policy(node).is_some() {
        return None;
    }
    let full = "memory is nearly full (maxmemory)";
    let (what, remedy) = match node.counters.filter(|counters| counters.bytes >= used / 4) {
        Some(Counters { count, bytes }) => (
            format!(
                "{full}; about {count} fencing counters use {} MiB",
                bytes.min(used).div_ceil(1 << 20)
            ),
            "Raise maxmemory, or lower `counter_ttl`, for which each fenced resource keeps its counter. Existing counters keep their expiry.",
        ),
        None => (full.into(), "Raise maxmemory, or move other data off the server."),
    };
    let means = "A full node grants no new locks. Held locks can still be extended and released.";
    Some(finding(Severity::Warning, Kind::Memory, what, means, remedy))
}

/// Warns if a certificate expires soon: in less than 14 days, and also within a fifth of its total
/// lifetime. Routine renewal happens earlier than that, for both yearly and daily certificates.
fn certificate(node: &NodeReport) -> Option<Finding> {
    let tls = node.tls.as_ref().filter(|tls| tls.left < DAY * 14 && tls.left < tls.lifetime / 5)?;
    let left = match tls.left.as_secs() / DAY.as_secs() {
        // Only a pinned certificate is accepted after its expiry.
        _ if tls.left.is_zero() => "has expired".into(),
        0 => "expires within a day".into(),
        days => format!("expires in {days} days"),
    };
    Some(finding(
        Severity::Warning,
        Kind::Certificate,
        format!("the certificate {left}"),
        "After the expiry, new connections fail unless the certificate is pinned. Open connections keep working.",
        "Renew the certificate and reload it on the server.",
    ))
}

const DAY: Duration = Duration::from_secs(86_400);

/// Reports persistence settings with which a restart can lose locks. Reports nothing if the
/// configured [`RestartGuard`] reliably keeps a restarted node from voting.
///
/// With `RestartGuard::TrustPersisted`, Sentinel and cluster nodes are not reported either. No
/// persistence setting preserves writes that were not replicated.
fn persistence(node: &NodeReport, config: &Config) -> Option<Finding> {
    let loses_locks = !node.append_only?;
    let (severity, means, remedy) = match config.restart_guard {
        RestartGuard::Off if loses_locks => (
            Severity::Warning,
            "After a restart, the node can grant locks that are still held.",
            "Set `restart_guard`, or CONFIG SET appendonly yes.",
        ),
        RestartGuard::AfterChange if loses_locks => (
            Severity::Remark,
            "A running client quarantines the node after a restart, but a client that starts later cannot detect the restart.",
            "Remove the `restart_guard` setting.",
        ),
        RestartGuard::TrustPersisted if node.master.is_some() => return None,
        RestartGuard::TrustPersisted if !loses_locks => return unsynced_log(node),
        _ => return None,
    };
    let what = "locks are lost in a restart (appendonly no)";
    Some(finding(severity, Kind::NoPersistence, what, means, remedy))
}

/// Reports an append-only file that is not known to be synced on every write. An unknown policy is
/// reported too, because the servers' default is unsafe and the documented ACL user cannot read it.
fn unsynced_log(node: &NodeReport) -> Option<Finding> {
    const MEANS: &str = "The restart guard trusts the node's persistence, but a crash of the server or a power failure can lose the latest locks.";
    const REMEDY: &str = "CONFIG SET appendfsync always and CONFIG SET no-appendfsync-on-rewrite no, or set `restart_guard` to always.";
    let (what, means, remedy) = match node.appendfsync.as_deref() {
        None => (
            "appendfsync could not be read, so the append-only file may not be synced on every write",
            "The restart guard trusts the node's persistence. With the default, everysec, a crash of the server or a power failure can lose the latest locks.",
            "Confirm that the server has appendfsync always and no-appendfsync-on-rewrite no, or run the check as a user with +config|get.",
        ),
        Some("always") if node.skips_sync_in_rewrite => (
            "the append-only file is not synced during a rewrite or snapshot (no-appendfsync-on-rewrite)",
            "The restart guard trusts the node's persistence, but a crash of the machine or a power failure can lose the latest locks.",
            REMEDY,
        ),
        Some("always") => return None,
        Some(_) => {
            ("the append-only file is not synced on every write (appendfsync)", MEANS, REMEDY)
        }
    };
    Some(finding(Severity::Remark, Kind::NoPersistence, what, means, remedy))
}

/// Reports nodes that started so recently that locks from before the restart may still be held. If
/// all nodes started recently, the deployment is probably new. The finding is then a remark instead
/// of a warning, except for nodes that the restart quarantine bars from voting.
fn recent_restarts(nodes: &[NodeReport], config: &Config) -> Vec<Finding> {
    let longest = config.max_lock_lifetime();
    let restarted_recently = |node: &&NodeReport| restarted_recently(node, config);
    let all_restarted = nodes.iter().all(|node| node.uptime.is_none() || restarted_recently(&node));
    let found = nodes.iter().filter(restarted_recently).map(|node| {
        let finding = match node.stays_away {
            Some(left) => finding(
                Severity::Warning,
                Kind::Young,
                format!("recently started or failed over, and quarantined for another {left:.0?}"),
                "The node may have lost held locks, so it cannot vote until they have expired.",
                "Wait for the quarantine to end.",
            ),
            None => finding(
                if all_restarted { Severity::Remark } else { Severity::Warning },
                Kind::Young,
                format!("started less than {longest:.0?} ago, which is the longest ttl"),
                "If the node has lost locks that their holders cannot write back, it can grant them to other clients.",
                "For such holders, as in other libraries, keep a stopped server down for the longest ttl.",
            ),
        };
        for_node(node, finding)
    });
    found.collect()
}

/// Returns `true` if the node may have lost live locks in a restart: it is in restart quarantine,
/// or it started recently and has no append-only file.
fn restarted_recently(node: &NodeReport, config: &Config) -> bool {
    let is_new = node.uptime.is_some_and(|uptime| uptime < config.max_lock_lifetime());
    node.stays_away.is_some() || is_new && !node.has_stuck_uptime && node.append_only == Some(false)
}

/// Reports each node that is the same server as an earlier node, or a copy of it.
fn duplicate_servers(nodes: &[NodeReport]) -> Vec<Finding> {
    let found = nodes.iter().enumerate().filter_map(|(index, node)| {
        let original = nodes[..index].iter().find(|other| are_same_server(other, node))?;
        let found = finding(
            Severity::Fault,
            Kind::SameServer,
            format!("the same server as {}, or a copy of it", original.name),
            "The two nodes fail together and count as one vote.",
            "Use independent masters on separate machines.",
        );
        Some(for_node(node, found))
    });
    found.collect()
}

/// Returns `true` if the nodes share a replication ID or a run ID.
fn are_same_server(one: &NodeReport, other: &NodeReport) -> bool {
    let is_known = one.replication_id.is_some() && one.replication_id == other.replication_id;
    is_known || one.run_ids.iter().any(|run_id| other.run_ids.contains(run_id))
}

/// Reports each wall clock that disagrees with the reference clock, which is the one that agrees
/// with the most others. This machine's clock is compared too, and is the reference in a tie.
fn clocks(nodes: &[NodeReport]) -> Vec<Finding> {
    let local = Clock { ahead_secs: 0.0, uncertainty_secs: 0.0 };
    let known = nodes.iter().filter_map(|node| Some((Some(node), node.clock?)));
    let known: Vec<_> = known.chain([(None, local)]).collect();
    let agreeing = |(_, clock): &&(_, Clock)| {
        known.iter().filter(|(_, other)| skew(*clock, *other).is_none()).count()
    };
    // `max_by_key` returns the last maximum, and the local clock is last.
    let Some((_, reference)) = known.iter().max_by_key(agreeing) else {
        return Vec::new();
    };
    let found = known.iter().filter_map(|(node, clock)| {
        let skew = skew(*clock, *reference)?;
        let direction = if clock.ahead_secs > reference.ahead_secs { "ahead" } else { "behind" };
        Some(match node {
            Some(node) => for_node(
                node,
                finding(
                    Severity::Warning,
                    Kind::Clock,
                    format!("the server's clock is {skew:.1} s {direction}"),
                    "Keys expire by this clock, so stepping it ends locks early or late. Fencing tokens also \
                     need synchronized clocks.",
                    "Synchronize the clock with NTP. Step it only while the node holds no locks.",
                ),
            ),
            None => finding(
                Severity::Remark,
                Kind::Clock,
                format!("this machine's clock is {skew:.1} s {direction}"),
                "Locks do not depend on this clock, but certificate checks do.",
                "Synchronize the clock with NTP.",
            ),
        })
    });
    found.collect()
}

/// Returns the difference between two clocks in seconds, if it exceeds one second even after
/// subtracting the measurement uncertainty.
fn skew(one: Clock, other: Clock) -> Option<f64> {
    let skew = (one.ahead_secs - other.ahead_secs).abs();
    (skew - one.uncertainty_secs - other.uncertainty_secs > 1.0).then_some(skew)
}

fn even_node_count(nodes: usize) -> Option<Finding> {
    nodes.is_multiple_of(2).then(|| {
        finding(
            Severity::Remark,
            Kind::EvenNodes,
            format!("there are {nodes} nodes, an even number"),
            "The last node adds no fault tolerance.",
            "Add or remove one node.",
        )
    })
}

/// Returns the finding kind and remedy if the master of a Sentinel or cluster node could not be
/// found. `classify_error` would misreport such an error as an unknown host, or as a cluster member
/// that is configured as a standalone server.
fn discovery_failure(node: &NodeReport, config: &Config) -> Option<(Kind, &'static str)> {
    let configured = config.nodes.iter().find(|configured| configured.name() == &*node.name)?;
    let server_error = node.error.as_ref().and_then(ServerError::from_node_error);
    if configured.is_cluster() {
        let is_unhealthy =
            matches!(server_error, Some(ServerError::ClusterUnavailable | ServerError::Moved));
        return is_unhealthy.then_some((
            Kind::Cluster,
            "Check with CLUSTER INFO and CLUSTER NODES that each slot has a reachable master.",
        ));
    }
    (configured.fails_over() && node.reached == Reached::Nothing).then_some((
        Kind::Sentinels,
        "Check that a majority of the sentinels is reachable from this machine and monitors a service of this name.",
    ))
}

/// Warns if a node can fail over and the [`RestartGuard`] is off. Without the guard, a new master
/// votes at once, although it may lack locks that are still held.
fn unguarded_failover(node: &NodeReport, config: &Config) -> Option<Finding> {
    let is_unguarded = node.master.is_some() && config.restart_guard == RestartGuard::Off;
    is_unguarded.then(|| {
        finding(
            Severity::Warning,
            Kind::Failover,
            "a new master votes immediately after a failover",
            "Locks that were not replicated, or that the old master still grants, can be granted twice.",
            "Set `restart_guard` and `ttl_max`.",
        )
    })
}

/// Warns if the [`RestartGuard`] should cover the earlier failovers of a plain node, but cannot.
fn undated_promotion(node: &NodeReport, config: &Config) -> Option<Finding> {
    let is_strict =
        matches!(config.restart_guard, RestartGuard::Always | RestartGuard::TrustPersisted);
    let is_usable_plain_node = node.master.is_none() && node.error.is_none();
    (is_strict && is_usable_plain_node && node.has_undated_promotion).then(|| {
        finding(
            Severity::Warning,
            Kind::Failover,
            "the server was promoted, but the failover marker cannot record when",
            "A client that starts after a failover does not quarantine the node, and can get a lock that is still held.",
            MARKER_REMEDY,
        )
    })
}

const MARKER_REMEDY: &str = "Grant +eval +time and a key pattern that covers the whole key prefix. Scripts must be able to call TIME.";

/// Reports a plain node whose promotion a new client cannot detect, unless a missing permission for
/// `INFO` explains that. It is a warning only if the node has a replica, and the [`RestartGuard`]
/// would miss a failover that it should cover.
fn hidden_failover(node: &NodeReport, config: &Config) -> Option<Finding> {
    let is_usable_plain_node = node.master.is_none() && node.error.is_none();
    if !is_usable_plain_node || !node.hides_promotions || lacks(node, Permission::Info) {
        return None;
    }
    let has_id = !node.run_ids.is_empty() || node.replication_id.is_some();
    let defeats_guard = match config.restart_guard {
        RestartGuard::Off => false,
        RestartGuard::AfterChange | RestartGuard::AfterStart => !has_id,
        RestartGuard::Always | RestartGuard::TrustPersisted => true,
    };
    let has_replica = node.replicas.is_some_and(|replicas| replicas > 0);
    let severity = if has_replica && defeats_guard { Severity::Warning } else { Severity::Remark };
    let avoid =
        "If the node can fail over: use fencing tokens, or independent nodes without replicas.";
    let (what, remedy) = if !has_id {
        ("failovers cannot be detected, because INFO reports no server ID", avoid)
    } else if node.run_ids.is_empty() {
        ("new clients cannot detect a failover, because they cannot use its marker", MARKER_REMEDY)
    } else {
        ("new clients cannot detect a failover, because INFO lacks master_replid2", avoid)
    };
    let means = "A promoted replica can grant locks that are still held, with any `restart_guard`.";
    Some(finding(severity, Kind::Failover, what, means, remedy))
}

/// Warns about a cluster in which each master is the only witness for the other.
fn two_masters(node: &NodeReport) -> Option<Finding> {
    let found = finding(
        Severity::Warning,
        Kind::Cluster,
        "the cluster has exactly two masters",
        "If one master fails, locks stop on both, because a vote counts only while another master confirms the voter's role.",
        "Use one master, or at least three.",
    );
    (node.masters == 2).then(|| for_node(node, found))
}

/// Warns if `min-replicas-to-write` would block a node's writes after a failover.
fn lone_replica(node: &NodeReport) -> Option<Finding> {
    let is_at_risk = node.master.is_some() && node.needs_replicas? && node.replicas? <= 1;
    is_at_risk.then(|| {
        finding(
            Severity::Warning,
            Kind::LoneReplica,
            "the master rejects writes without its only replica (min-replicas-to-write)",
            "After a failover the node has no replica, and cannot vote until the old master rejoins.",
            "CONFIG SET min-replicas-to-write 0 on both servers, or add a replica. Locks do not need this setting.",
        )
    })
}

/// Reports a node that cannot wake waiters by pub/sub, unless another finding explains that.
fn slow_handoff(node: &NodeReport) -> Option<Finding> {
    let mut needs = FAST_HANDOFF.needs.iter().chain(WAIT_QUEUE.needs);
    let is_denied = needs.any(|permission| lacks(node, *permission));
    let has_no_queue = node.failures.iter().any(|(feature, _)| *feature == LockFeature::Queue);
    if node.fast_handoff? || is_denied || has_no_queue {
        return None;
    }
    let (what, remedy) = match (node.cluster, node.tells) {
        (Some(true), Some(_)) => (
            "in cluster mode, a fast handoff needs shard channels, which are not available",
            "If that matters: use redis+cluster:// with Redis 7 or Valkey, and ACL SETUSER USER \
             +spublish +ssubscribe &quorlock:wake:*",
        ),
        (_, None) => {
            ("waiters poll, because `tracking` is off", "If that matters: turn `tracking` on.")
        }
        (_, Some(false)) => (
            "waiters poll, because RESP3 or CLIENT TRACKING is not available",
            "If that matters: use Redis 6 or later, without a proxy that lacks HELLO 3 or CLIENT.",
        ),
        (_, Some(true)) => (
            "waiters are woken by key tracking, because CLIENT GETREDIR or SUBSCRIBE is not available",
            "If that matters: use Redis 6 or later, without a proxy that lacks these commands.",
        ),
    };
    let found = finding(Severity::Remark, Kind::SlowHandoff, what, FAST_HANDOFF.without, remedy);
    Some(for_node(node, found))
}

/// Reports why the configured lease cache cannot use a node.
fn no_lease_cache(node: &NodeReport, config: &Config) -> Option<Finding> {
    let tracking = [Permission::ClientCaching, Permission::ClientTracking];
    let mut needs = WATCHING.needs.iter().chain(WAIT_QUEUE.needs).chain(&tracking);
    let (cause, remedy) = match node.tells {
        _ if config.lease_cache.is_zero() => return None,
        _ if !config.tracking => ("`tracking` is off", "Turn `tracking` on."),
        _ if !config.wait_queue => ("`wait_queue` is off", "Turn `wait_queue` on."),
        _ if config.hand_overs == 0 => ("`hand_overs` is 0", "Raise `hand_overs`."),
        _ if needs.any(|permission| lacks(node, *permission)) => {
            ("the user lacks permissions", "Grant the permissions that this report lists.")
        }
        Some(false) => (
            "RESP3 or CLIENT TRACKING is not available",
            "Use Redis 6 or later, without a proxy that lacks HELLO 3 or CLIENT.",
        ),
        _ => return None,
    };
    let what = format!("`lease_cache` cannot use the node, because {cause}");
    let means = "A lock is cached only if a quorum of nodes can report its waiters.";
    Some(for_node(node, finding(Severity::Remark, Kind::NoLeaseCache, what, means, remedy)))
}

fn lacks(node: &NodeReport, permission: Permission) -> bool {
    node.missing_rights.iter().any(|rule| **rule == *permission.rule())
}

/// Reports a Sentinel URL that lists the sentinels incorrectly, for example with two addresses for
/// the same sentinel. With such a URL, a minority of the sentinels could choose the master.
/// `census` holds the sentinels' replies.
pub(super) fn sentinel_addresses(node: &NodeReport, census: &Census) -> Option<Finding> {
    let found = match census.warning() {
        Some(warning) => finding(
            Severity::Warning,
            Kind::SentinelAddresses,
            warning,
            "A minority of sentinels can choose the master. Clients that reach different sentinels can hold the same lock.",
            "List each sentinel once, by its own address and not through a load balancer. SENTINEL RESET clears removed sentinels.",
        ),
        None if census.is_unverified() => finding(
            Severity::Remark,
            Kind::SentinelAddresses,
            "a sentinel refuses INFO or SENTINEL MASTER",
            "A load balancer or a quick restart of the master can go unnoticed, and the first client after a failover waits out the whole quarantine.",
            "On each sentinel: ACL SETUSER USER +info +sentinel|master",
        ),
        None => return None,
    };
    Some(for_node(node, found))
}

/// Reports the ACL rules that the node's user lacks. Rules share one finding if lacking them has
/// the same consequence.
fn missing_permissions(node: &NodeReport) -> Vec<Finding> {
    let mut groups: Vec<(Severity, String, Vec<&str>)> = Vec::new();
    for rule in &node.missing_rights {
        let (severity, means) = missing_rule_effect(rule, node);
        match groups.iter_mut().find(|(_, known, _)| *known == means) {
            // No feature needs the rule on this type of node.
            _ if means.is_empty() => {}
            Some((.., rules)) => rules.push(rule),
            None => groups.push((severity, means, vec![rule])),
        }
    }
    let findings = groups.into_iter().map(|(severity, means, rules)| {
        // A server checks the channel only for an allowed command, so that rule may be missing too.
        let is_channel_untested = [Permission::Publish, Permission::Subscribe]
            .iter()
            .all(|it| rules.contains(&it.rule()));
        let rules = rules.join(" ");
        let remedy = match severity {
            Severity::Remark if is_channel_untested => {
                let channels = Permission::WakeChannels.rule();
                format!("If that matters: ACL SETUSER USER {rules} {channels}")
            }
            Severity::Warning if rules.starts_with('~') => {
                "To lock other resources: ACL SETUSER USER ~PATTERN".into()
            }
            Severity::Fault | Severity::Warning => format!("ACL SETUSER USER {rules}"),
            Severity::Remark => format!("If that matters: ACL SETUSER USER {rules}"),
        };
        finding(severity, Kind::Rights, format!("{LACKS} {rules}"), &means, remedy)
    });
    findings.collect()
}

/// Returns the severity and a description of the consequence if the user on `node` lacks the ACL
/// `rule`. The result depends on which lock features need that rule.
fn missing_rule_effect(rule: &str, node: &NodeReport) -> (Severity, String) {
    let no_vote = || (Severity::Fault, LOCKS.without.into());
    let permission = match Permission::ALL.iter().find(|permission| permission.rule() == rule) {
        Some(permission) => *permission,
        // A pattern with a closing brace is for a key prefix with a hash tag, not for counters.
        None if rule.starts_with("~{") && !rule.contains('}') => Permission::CounterKeys,
        None if rule.starts_with('~') => {
            let means = "Only resources that the user's key patterns cover can be locked.";
            return (Severity::Warning, means.into());
        }
        None => return no_vote(),
    };
    let needs_rule = |feature: &Feature| feature.needs.contains(&permission);
    if needs_rule(&LOCKS) || needs_rule(&SCRIPTS) && node.scripts != Some(true) {
        return no_vote();
    }
    let severity = if needs_rule(&SLOT_MIGRATION) { Severity::Warning } else { Severity::Remark };
    // A node that lacks the permissions for failover detection fails its handshake instead.
    let applies = |scope| match scope {
        Scope::All | Scope::Cluster => true,
        Scope::Standalone => node.cluster != Some(true),
        Scope::Failover | Scope::Sentinel | Scope::Version => false,
    };
    let affected = FEATURES.iter().filter(|feature| applies(feature.scope) && needs_rule(feature));
    (severity, affected.map(|feature| feature.without).collect::<Vec<_>>().join(" "))
}
