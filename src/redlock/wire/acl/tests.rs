//! Tests that SECURITY.md and the Lua scripts agree with the permission table.

use std::collections::BTreeSet;

use super::*;
use crate::redlock::wire::{failover::marker::MARK, script::Script};

const SECURITY: &str = include_str!("../../../../SECURITY.md");

fn rules_of<'a>(features: impl IntoIterator<Item = &'a Feature>) -> BTreeSet<String> {
    let needs = features.into_iter().flat_map(|feature| feature.needs);
    needs.map(|permission| permission.rule_for(b"locks/")).collect()
}

/// Returns the rules for the commands that `source` passes to `function`.
fn calls(source: &str, function: &str) -> BTreeSet<String> {
    let rule = |call: &str| {
        let name = call.strip_prefix("('").expect("the command name is a literal");
        format!("+{}", name.split('\'').next().unwrap().to_lowercase())
    };
    source.split(function).skip(1).map(rule).collect()
}

#[test]
fn every_permission_belongs_to_a_feature() {
    assert_eq!(rules_of(FEATURES).len(), Permission::ALL.len());
}

#[test]
fn security_md_contains_the_table() {
    let row = |Feature { name, needs, without, .. }: &Feature| {
        let rules = rules(needs.iter().copied()).replace('|', "\\|");
        format!("| {name} | `{rules}` | {without} |\n")
    };
    let table: String = FEATURES.iter().map(row).collect();
    assert!(SECURITY.contains(&format!("--- |\n{table}\n")), "expected these rows:\n{table}");
}

#[test]
fn security_md_grants_exactly_the_permissions_in_the_table() {
    for (start, scopes) in [
        ("~locks/* resetchannels -@all ", &[Scope::All, Scope::Failover][..]),
        ("In cluster mode, add `", &[Scope::Cluster]),
        ("On the sentinels, the user needs `", &[Scope::Sentinel]),
    ] {
        let line = SECURITY.split_once(start).unwrap().1.split(['`', '\n']).next().unwrap();
        let granted: BTreeSet<_> = line.split(' ').map(String::from).collect();
        assert_eq!(granted, rules_of(FEATURES.iter().filter(|it| scopes.contains(&it.scope))));
    }
}

#[test]
fn scripts_call_only_commands_that_their_lock_kind_requires() {
    let kinds =
        [Kind::Exclusive, Kind::Writing, Kind::Several, Kind::Shared, Kind::Permit, Kind::Any];
    for (kind, verb) in kinds.into_iter().flat_map(|kind| Verb::ALL.map(|verb| (kind, verb))) {
        let Some(script) = Script::of(kind, verb) else { continue };
        let required = rules_of(features_of(kind, script.knows_counters()).chain([&LOCKS]));
        let unlisted = &calls(script.source(), "redis.call") - &required;
        assert!(unlisted.is_empty(), "{script:?} calls {unlisted:?} for {kind:?}");
        // A script handles the failure of a protected call, so that permission may be optional.
        let unlisted = &calls(script.source(), "redis.pcall") - &rules_of(FEATURES);
        assert!(unlisted.is_empty(), "{script:?} calls {unlisted:?}");
    }
    assert!(calls(MARK, "redis.call").is_subset(&rules_of([&LOCKS, &FAILOVER])));
}
