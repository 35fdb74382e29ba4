//! What follows from what nodes are: facts in, findings out. Each rule is a function of its own.
//!
//! A rule finds nothing that is not so, and nothing about which nobody need do or know anything: a check that cries wolf
//! is not read. What is not known is no finding.

mod failover;
mod permissions;
#[cfg(test)]
mod tests;

use std::{io, time::Duration};

pub(super) use self::failover::sentinel_addresses;
use self::permissions::rights;
use super::finding::{Finding, FindingKind as Kind, Severity, finding};
use crate::{
    config::{Config, RestartGuard},
    error::{NodeError, ProtocolError},
    redlock::wire::{acl::LACKS, server_error::ServerError},
    types::node_report::{Clock, NodeReport, Reached},
};

/// All findings, the worst first. What is said of several nodes in the same words is said once.
pub(super) fn findings(nodes: &[NodeReport], config: &Config) -> Vec<Finding> {
    let mut found: Vec<Finding> = Vec::new();
    let of_each = nodes.iter().flat_map(|node| {
        let rules = OF_ONE.iter().filter_map(|rule| rule(node, config));
        rules.chain(rights(node)).map(|finding| about(node, finding))
    });
    let of_all = twins(nodes).into_iter().chain(clocks(nodes)).chain(young(nodes, config));
    for finding in of_each.chain(of_all).chain(even(nodes.len())) {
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

/// Of a node's masters the one of which there is the worst to say. Each has a part of the locks.
pub(super) fn worst(masters: Vec<NodeReport>, config: &Config) -> NodeReport {
    let severity = |node: &NodeReport| {
        let rules = OF_ONE.iter().filter_map(|rule| rule(node, config));
        let worst = rules.chain(rights(node)).map(|finding| finding.severity).min();
        // What is not there comes first.
        // Among equals, prefer a master that was restarted recently.
        (has_vote(node, &[], config), worst.is_none(), worst, !is_young(node, config))
    };
    masters.into_iter().min_by_key(severity).unwrap_or_default()
}

/// Whether a node has a vote for a new lock. A server that was there before has had it.
pub(super) fn has_vote(node: &NodeReport, before: &[NodeReport], config: &Config) -> bool {
    let is_free = node.error.is_none() && node.stays_away.is_none() && slow(node, config).is_none();
    is_free && !before.iter().any(|other| are_twins(other, node))
}

const OF_ONE: [fn(&NodeReport, &Config) -> Option<Finding>; 9] = [
    no_vote,
    several_servers,
    slow,
    eviction,
    memory,
    certificate,
    persistence,
    failover::unguarded,
    failover::lone_replica,
];

fn about(node: &NodeReport, finding: Finding) -> Finding {
    Finding { nodes: vec![node.name.clone()], ..finding }
}

fn no_vote(node: &NodeReport, config: &Config) -> Option<Finding> {
    let error = node.error.as_ref()?;
    let (kind, remedy) = failover::unled(node, config).or_else(|| cause(node, error))?;
    let means = "Without its vote fewer of the others may fail.";
    Some(finding(Severity::Fault, kind, error.to_string(), means, remedy))
}

/// `None` is that a right is missing, which is said by itself.
fn cause(node: &NodeReport, error: &NodeError) -> Option<(Kind, &'static str)> {
    let told = ServerError::told(error);
    let is_of_cluster =
        matches!(told, Some(ServerError::Apart | ServerError::Cluster | ServerError::Moved));
    // Or gone since it was first asked.
    let is_silent = match error {
        NodeError::Io(error) => error.kind() == io::ErrorKind::ConnectionRefused,
        error => matches!(error, NodeError::Timeout),
    };
    // What the system says of a connect that took too long is no more than silence.
    let is_unread =
        matches!(error, NodeError::Io(error) if error.kind() == io::ErrorKind::TimedOut);
    // How TLS begins, or nothing.
    let is_hung_up = match error {
        NodeError::Protocol(error) => matches!(error, ProtocolError::BadTypeByte(0x15 | 0x16)),
        error => matches!(error, NodeError::Closed | NodeError::Io(_)),
    };
    Some(match node.reached {
        _ if rights(node).iter().any(|finding| finding.severity == Severity::Fault) => return None,
        _ if matches!(error, NodeError::Auth(text) if text.contains(LACKS) || text.contains("NOPERM")) => {
            (Kind::Rights, "Grant the permission with ACL SETUSER, on every server of the node.")
        }
        _ if matches!(error, NodeError::Auth(_)) => (
            Kind::Login,
            "Give its user and password: in its URL, by `password_file`, or as QUORLOCK_USER and QUORLOCK_PASSWORD.",
        ),
        Reached::Nothing => (
            Kind::UnknownHost,
            "See to the name in its URL, and to how this machine looks names up.",
        ),
        Reached::Address if is_unread => (
            Kind::UnreadFiles,
            "See that they can be read: a network mount that they are on may have died.",
        ),
        Reached::Port => (Kind::Tls, MEND_TLS),
        // By TLS 1.3 a node says what it thinks of us after we think that all is well.
        Reached::Channel if matches!(error, NodeError::Config(_)) => (Kind::Tls, MEND_TLS),
        Reached::Address => (Kind::Unreachable, MEND_WAY),
        Reached::Channel if is_silent => (Kind::Unreachable, MEND_WAY),
        Reached::Channel if is_hung_up && node.tls.is_none() => {
            (Kind::WantsTls, "If the port speaks TLS, begin its URL with rediss://.")
        }
        _ if is_of_cluster || node.cluster == Some(true) && error.is_permanent() => (
            Kind::Cluster,
            "Name the whole cluster as one node, by redis+cluster://, or a server that is part of none.",
        ),
        _ if node.role.as_ref().is_some_and(|role| **role != *"master")
            || told == Some(ServerError::Replica) =>
        {
            (Kind::Replica, "Name a master that is nobody's replica in its place.")
        }
        _ => (Kind::Refuses, "See to what it says. Its log may say more."),
    })
}

const MEND_TLS: &str =
    "See that the port speaks TLS, and that `ca`, `cert`, `key` and `server_name` are right.";
const MEND_WAY: &str = "See that the server runs and is not stopped, and that its port is right and open to this machine.";

fn several_servers(node: &NodeReport, _: &Config) -> Option<Finding> {
    (node.run_ids.len() > 1).then(|| {
        finding(
            Severity::Fault,
            Kind::SeveralServers,
            "several servers behind one address",
            "A lock may be taken on one and looked for on another: two can hold it at a time.",
            "Name each server itself, and nothing that chooses among several.",
        )
    })
}

fn slow(node: &NodeReport, config: &Config) -> Option<Finding> {
    let given = config.node_timeout_for(config.ttl);
    let taken = node.round_trip.filter(|taken| *taken >= given)?;
    Some(finding(
        Severity::Fault,
        Kind::Slow,
        format!("a round trip takes {taken:.1?}, and it is given {given:.1?}"),
        "Its votes come too late, and count as failed.",
        "Set `node_timeout` to several round trips, or use nodes that are nearer.",
    ))
}

fn evicts(node: &NodeReport) -> Option<&str> {
    let policy = node.eviction_policy.as_deref().filter(|policy| *policy != "noeviction");
    policy.filter(|_| node.memory_bytes_max.is_some_and(|max| max > 0))
}

fn eviction(node: &NodeReport, _: &Config) -> Option<Finding> {
    let policy = evicts(node)?;
    Some(finding(
        Severity::Warning,
        Kind::Eviction,
        format!("keys are thrown away when memory is full ({policy})"),
        "Locks that are held may be among them, and are then given to others.",
        "CONFIG SET maxmemory-policy noeviction, on servers that have nothing but locks.",
    ))
}

fn memory(node: &NodeReport, _: &Config) -> Option<Finding> {
    let (used, max) = (node.memory_bytes?, node.memory_bytes_max.filter(|max| *max > 0)?);
    let is_full = used >= max - max / 10 && evicts(node).is_none();
    is_full.then(|| {
        finding(
            Severity::Warning,
            Kind::Memory,
            "memory is nearly full (maxmemory)",
            "When it is full it takes no new locks. Those that are held are kept and released all the same.",
            "Give it more, or see what else is kept there.",
        )
    })
}

/// Those who renew in time do so long before that, be it every year or every day.
fn certificate(node: &NodeReport, _: &Config) -> Option<Finding> {
    let tls = node.tls.as_ref().filter(|tls| tls.left < DAY * 14 && tls.left < tls.lifetime / 5)?;
    let left = match tls.left.as_secs() / DAY.as_secs() {
        0 => "within a day".into(),
        days => format!("in {days} days"),
    };
    Some(finding(
        Severity::Warning,
        Kind::Certificate,
        format!("the certificate ends {left}"),
        "From then on nobody can connect to it. Connections that there are stay.",
        "Renew it, and have the server read it.",
    ))
}

const DAY: Duration = Duration::from_secs(86_400);

/// What a guard sees to is no finding. No file has what was not copied when a node failed over.
fn persistence(node: &NodeReport, config: &Config) -> Option<Finding> {
    let forgets = !node.append_only?;
    let (severity, means, remedy) = match config.restart_guard {
        RestartGuard::Off if forgets => (
            Severity::Warning,
            "After a restart it gives locks that are held to others.",
            "Set `restart_guard`, or CONFIG SET appendonly yes.",
        ),
        RestartGuard::AfterChange if forgets => (
            Severity::Remark,
            "Lockers that see it restart hold it back until those locks are over. One that begins after that does not know.",
            "For processes that live shortly, set `restart_guard` to always, with `ttl_max`.",
        ),
        RestartGuard::TrustPersisted if node.master.is_some() => return None,
        RestartGuard::TrustPersisted if !forgets && node.appendfsync.as_deref()? != "always" => {
            return Some(finding(
                Severity::Remark,
                Kind::NoPersistence,
                "the append-only file is on disk a moment late (appendfsync)",
                "It is trusted to remember, and after a power failure has forgotten the last locks.",
                "CONFIG SET appendfsync always, or set `restart_guard` to always.",
            ));
        }
        _ => return None,
    };
    let what = "locks are forgotten at a restart (appendonly no)";
    Some(finding(severity, Kind::NoPersistence, what, means, remedy))
}

/// Nodes that were started so late that locks from before may still be held. That all were is how a cluster begins.
fn young(nodes: &[NodeReport], config: &Config) -> Vec<Finding> {
    let longest = config.longest();
    let is_young = |node: &&NodeReport| is_young(node, config);
    let is_beginning = nodes.iter().all(|node| node.uptime.is_none() || is_young(&node));
    let found = nodes.iter().filter(is_young).map(|node| {
        let finding = match node.stays_away {
            Some(left) => finding(
                Severity::Warning,
                Kind::Young,
                format!("started or failed over a short while ago, and held back for another {left:.0?}"),
                "It may have forgotten locks that are held, and has no vote until they are over.",
                "Wait.",
            ),
            None => finding(
                if is_beginning { Severity::Remark } else { Severity::Warning },
                Kind::Young,
                format!("started less than {longest:.0?} ago, the longest ttl"),
                "If it has forgotten locks that are held, it gives them to others.",
                "Let a server that has stopped stay down for the longest ttl, or set `restart_guard` to always, with `ttl_max`.",
            ),
        };
        about(node, finding)
    });
    found.collect()
}

fn is_young(node: &NodeReport, config: &Config) -> bool {
    let is_new = node.uptime.is_some_and(|uptime| uptime < config.longest());
    node.stays_away.is_some() || is_new && node.append_only == Some(false)
}

fn twins(nodes: &[NodeReport]) -> Vec<Finding> {
    let found = nodes.iter().enumerate().filter_map(|(place, node)| {
        let twin = nodes[..place].iter().find(|other| are_twins(other, node))?;
        let found = finding(
            Severity::Fault,
            Kind::SameServer,
            format!("the same server as {}, or a copy of it", twin.name),
            "They fail together, and have one vote.",
            "Name independent masters, each on a machine of its own.",
        );
        Some(about(node, found))
    });
    found.collect()
}

fn are_twins(one: &NodeReport, other: &NodeReport) -> bool {
    let is_known = one.replication_id.is_some() && one.replication_id == other.replication_id;
    is_known || one.run_ids.iter().any(|run_id| other.run_ids.contains(run_id))
}

/// What most clocks say is right, and ours if there is no telling.
fn clocks(nodes: &[NodeReport]) -> Vec<Finding> {
    let ours = Clock { ahead_secs: 0.0, uncertainty_secs: 0.0 };
    let known = nodes.iter().filter_map(|node| Some((Some(node), node.clock?)));
    let known: Vec<_> = known.chain([(None, ours)]).collect();
    let agreeing = |(_, clock): &&(_, Clock)| {
        known.iter().filter(|(_, other)| apart(*clock, *other).is_none()).count()
    };
    // The last of those that are equal.
    let Some((_, right)) = known.iter().max_by_key(agreeing) else {
        return Vec::new();
    };
    let found = known.iter().filter_map(|(node, clock)| {
        let apart = apart(*clock, *right)?;
        let way = if clock.ahead_secs > right.ahead_secs { "ahead" } else { "behind" };
        Some(match node {
            Some(node) => about(
                node,
                finding(
                    Severity::Warning,
                    Kind::Clock,
                    format!("its clock is {apart:.1} s {way}"),
                    "Locks end by it. When it is put right at a stroke they end too early, or late; and fencing tokens \
                     need clocks that agree.",
                    "Have it kept right by NTP. Put it right while the node holds no locks.",
                ),
            ),
            None => finding(
                Severity::Remark,
                Kind::Clock,
                format!("this machine's clock is {apart:.1} s {way}"),
                "No lock goes by it, but certificates do.",
                "Have it kept right by NTP.",
            ),
        })
    });
    found.collect()
}

/// By how many seconds two clocks differ, if that is surely more than one.
fn apart(one: Clock, other: Clock) -> Option<f64> {
    let apart = (one.ahead_secs - other.ahead_secs).abs();
    (apart - one.uncertainty_secs - other.uncertainty_secs > 1.0).then_some(apart)
}

fn even(nodes: usize) -> Option<Finding> {
    (nodes % 2 == 0).then(|| {
        finding(
            Severity::Remark,
            Kind::EvenNodes,
            format!("there are {nodes} nodes, an even number"),
            "They outlive no more failures than one node less does.",
            "Add a node, or leave one out.",
        )
    })
}
