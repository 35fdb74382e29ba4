//! Findings about missing ACL permissions, derived from the permission table.

use crate::{
    redlock::wire::acl::{
        FEATURES, Feature, LACKS, LOCKS, Permission, SCRIPTS, SLOT_MIGRATION, Scope,
    },
    report::finding::{Finding, FindingKind, Severity, finding},
    types::node_report::NodeReport,
};

/// Returns one finding for each group of missing rules that have the same effect.
pub(super) fn rights(node: &NodeReport) -> Vec<Finding> {
    let mut groups: Vec<(Severity, String, Vec<&str>)> = Vec::new();
    for rule in &node.missing_rights {
        let (severity, means) = effect(rule, node);
        match groups.iter_mut().find(|(_, known, _)| *known == means) {
            Some((.., rules)) => rules.push(rule),
            None => groups.push((severity, means, vec![rule])),
        }
    }
    let findings = groups.into_iter().map(|(severity, means, rules)| {
        let rules = rules.join(" ");
        let remedy = match severity {
            Severity::Warning if rules.starts_with('~') => {
                "To lock other resources: ACL SETUSER USER ~PATTERN".into()
            }
            Severity::Fault | Severity::Warning => format!("ACL SETUSER USER {rules}"),
            Severity::Remark => format!("If that matters: ACL SETUSER USER {rules}"),
        };
        finding(severity, FindingKind::Rights, format!("{LACKS} {rules}"), &means, remedy)
    });
    findings.collect()
}

fn effect(rule: &str, node: &NodeReport) -> (Severity, String) {
    let no_vote = || (Severity::Fault, LOCKS.without.into());
    let permission = match Permission::ALL.iter().find(|permission| permission.rule() == rule) {
        Some(permission) => *permission,
        // With a closing brace, it is the pattern of a key prefix that starts with a hash tag.
        None if rule.starts_with("~{") && !rule.contains('}') => Permission::CounterKeys,
        None if rule.starts_with('~') => {
            let means = "Only resources that the user's key patterns cover can be locked.";
            return (Severity::Warning, means.into());
        }
        None => return no_vote(),
    };
    let needs_it = |feature: &Feature| feature.needs.contains(&permission);
    if needs_it(&LOCKS) || needs_it(&SCRIPTS) && node.scripts != Some(true) {
        return no_vote();
    }
    let severity = if needs_it(&SLOT_MIGRATION) { Severity::Warning } else { Severity::Remark };
    // A node that lacks the permissions for failover detection fails its handshake instead.
    let affected = FEATURES
        .iter()
        .filter(|it| matches!(it.scope, Scope::All | Scope::Cluster) && needs_it(it));
    (severity, affected.map(|feature| feature.without).collect::<Vec<_>>().join(" "))
}
