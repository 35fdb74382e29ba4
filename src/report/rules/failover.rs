//! What is wrong with a node that fails over from one server to another.

use crate::{
    config::{Config, RestartGuard},
    driver::sentinels::Census,
    redlock::wire::server_error::ServerError,
    report::finding::{Finding, FindingKind as Kind, Severity, finding},
    types::node_report::{NodeReport, Reached},
};

/// What keeps us from its master is no name that cannot be looked up, nor is it the node's that slots have no master.
pub(super) fn unled(node: &NodeReport, config: &Config) -> Option<(Kind, &'static str)> {
    let known = config.nodes.iter().find(|known| known.name() == &*node.name)?;
    let told = node.error.as_ref().and_then(ServerError::told);
    if known.is_cluster() {
        let is_torn = matches!(told, Some(ServerError::Cluster | ServerError::Moved));
        return is_torn.then_some((
            Kind::Cluster,
            "See that each slot has a master that the others reach: CLUSTER INFO, CLUSTER NODES.",
        ));
    }
    (known.fails_over() && node.reached == Reached::Nothing).then_some((
        Kind::Sentinels,
        "See that most of its sentinels run, are open to this machine, and know the service by its name.",
    ))
}

pub(super) fn unguarded(node: &NodeReport, config: &Config) -> Option<Finding> {
    let is_unguarded = node.master.is_some() && config.restart_guard == RestartGuard::Off;
    is_unguarded.then(|| {
        finding(
            Severity::Warning,
            Kind::Failover,
            "it fails over, and votes again at once",
            "Locks that were not copied by then are given to others, and so are those that the master before still grants.",
            "Set `restart_guard`, and `ttl_max`.",
        )
    })
}

pub(super) fn lone_replica(node: &NodeReport, _: &Config) -> Option<Finding> {
    let is_trap = node.master.is_some() && node.needs_replicas? && node.replicas? <= 1;
    is_trap.then(|| {
        finding(
            Severity::Warning,
            Kind::LoneReplica,
            "it takes no locks without its only replica (min-replicas-to-write)",
            "When it fails over there is none, and no vote until the server before is back as one.",
            "CONFIG SET min-replicas-to-write 0 on both, or add a replica. Locks do without that setting.",
        )
    })
}

/// Reports sentinel addresses that let a minority of sentinels choose the master.
pub(in crate::report) fn sentinel_addresses(node: &NodeReport, census: &Census) -> Option<Finding> {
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
    Some(Finding { nodes: vec![node.name.clone()], ..found })
}
