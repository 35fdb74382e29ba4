//! The rule for a server that evicts keys, or may do so.

use super::{Finding, Kind, NodeReport, Severity, finding};

/// Returns the node's eviction policy if the node can evict keys.
pub(super) fn active_policy(node: &NodeReport) -> Option<&str> {
    node.eviction_policy.as_deref().filter(|policy| *policy != "noeviction" && is_limited(node))
}

pub(super) fn finding_for(node: &NodeReport) -> Option<Finding> {
    let evicted = match node.evicted_keys {
        0 => String::new(),
        count => format!("; evicted_keys is {count}"),
    };
    let has_evicted = node.evicted_keys > 0;
    let (severity, what) = match active_policy(node) {
        Some(policy) => {
            (Severity::Warning, format!("keys are evicted when memory is full ({policy})"))
        }
        None if hides_policy(node) => (
            if has_evicted { Severity::Warning } else { Severity::Remark },
            "the eviction policy could not be read".into(),
        ),
        None if has_evicted => {
            (Severity::Remark, "keys were evicted, although the current settings prevent it".into())
        }
        None => return None,
    };
    Some(finding(
        severity,
        Kind::Eviction,
        what + &evicted,
        "A lock that is evicted is lost, and an evicted minimum hold lets its job run again.",
        "Give locks their own server, with maxmemory-policy noeviction. Beside a cache, allkeys-lru loses the fewest locks.",
    ))
}

/// Returns `true` if the server answers `INFO`, but without a policy that could matter.
fn hides_policy(node: &NodeReport) -> bool {
    // Kvrocks stores its keys on disk.
    let can_evict = node.server.as_deref().is_some_and(|server| !server.starts_with("kvrocks "));
    can_evict && node.eviction_policy.is_none() && is_limited(node)
}

/// Returns `true` unless the server reports that it has no memory limit. Some services hide theirs.
fn is_limited(node: &NodeReport) -> bool {
    node.memory_bytes_max != Some(0)
}
