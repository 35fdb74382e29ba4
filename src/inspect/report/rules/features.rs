//! The findings about features that failed when the check tried them.

use super::{for_node, lacks};
use crate::{
    config::Config,
    error::NodeError,
    inspect::report::finding::{Finding, FindingKind as Kind, Severity, finding},
    redlock::wire::{
        acl::{LACKS, WAIT_QUEUE},
        server_error::ServerError,
    },
    types::{Fencing, NodeReport, node_report::LockFeature},
};

/// Reports the failed features of every node that can grant plain locks.
///
/// The check cannot know which lock kinds a program uses, so a failure is a remark. It is a warning
/// if fencing is configured and fails on too many nodes for a quorum.
pub(super) fn findings(nodes: &[NodeReport], config: &Config) -> Vec<Finding> {
    let fencing_nodes = nodes.iter().filter(|node| !node.failures.iter().any(stops_fencing));
    let is_blocked = config.fencing != Fencing::Off && fencing_nodes.count() <= nodes.len() / 2;
    let mut found = Vec::new();
    for node in nodes.iter().filter(|node| node.error.is_none()) {
        let failures = node.failures.iter().filter_map(|failure| match is_blocked {
            true if stops_fencing(failure) => Some(describe(Severity::Warning, failure)),
            _ if is_missing_permission(node, failure) => None,
            _ => Some(describe(Severity::Remark, failure)),
        });
        found.extend(failures.chain(late_trial(node)).map(|finding| for_node(node, finding)));
    }
    found
}

type Failure = (LockFeature, NodeError);

/// Returns `true` if no fenced lock can work. A denied key does not show that, because the counter
/// of a resource with a hash tag has another form.
fn stops_fencing((feature, error): &Failure) -> bool {
    *feature == LockFeature::Fencing && !is_key_denied(error)
}

/// Returns `true` if a finding about permissions already explains the failure.
fn is_missing_permission(node: &NodeReport, (feature, error): &Failure) -> bool {
    match feature {
        LockFeature::Queue => WAIT_QUEUE.needs.iter().any(|permission| lacks(node, *permission)),
        _ if is_key_denied(error) => node.missing_rights.iter().any(|rule| rule.starts_with('~')),
        _ => error.to_string().contains(LACKS),
    }
}

fn is_key_denied(error: &NodeError) -> bool {
    ServerError::from_node_error(error) == Some(ServerError::KeyDenied)
}

fn describe(severity: Severity, (feature, error): &Failure) -> Finding {
    let no_vote = "The node cannot vote on such locks. Plain locks work.";
    let (name, means) = match feature {
        LockFeature::Fencing => ("fenced locks", no_vote),
        LockFeature::MultiResource => ("multi-resource locks", no_vote),
        LockFeature::Queue => ("wait queues", WAIT_QUEUE.without),
        LockFeature::Semaphore => ("semaphores", no_vote),
        LockFeature::Shared => ("shared locks", no_vote),
        LockFeature::Slots => ("slots", no_vote),
    };
    let remedy = match severity {
        Severity::Remark => "If that matters: lift the restriction, or use another server.",
        _ => "Lift the restriction or use another server, because `fencing` is configured.",
    };
    finding(severity, Kind::Refuses, format!("{name} fail: {error}"), means, remedy)
}

fn late_trial(node: &NodeReport) -> Option<Finding> {
    node.is_trial_late.then(|| {
        finding(
            Severity::Remark,
            Kind::Slow,
            "the check ran out of time before it had tried every kind of lock",
            "A feature that the node lacks may be missing from this report.",
            "Repeat the check with a longer `connect_timeout`.",
        )
    })
}
