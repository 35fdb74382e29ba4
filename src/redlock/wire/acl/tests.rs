//! Tests that the documentation and the Lua scripts agree with the permission table.

use std::collections::BTreeSet;

use super::*;
use crate::redlock::{
    kind::{Verb, script::Script},
    wire::{
        failover::marker::MARKER_SCRIPT,
        queue::CHANNEL_PREFIX,
        resp::decode::{Decoder, Limits},
    },
};

const PAGE: &str = include_str!("../../../../docs/acl.md");

fn rules_of<'a>(features: impl IntoIterator<Item = &'a Feature>) -> BTreeSet<String> {
    let needs = features.into_iter().flat_map(|feature| feature.needs);
    needs.map(|permission| permission.rule_for(b"locks/")).collect()
}

/// Returns an ACL rule, such as `+get`, for each Redis command that the Lua script `source`
/// runs through `function`.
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
fn probe_accepts_only_the_reply_of_its_command() {
    let replies = [":0", "_", "+OK", "$1\r\nx", "*1\r\n_", "*1\r\n:7", "*2\r\n$1\r\n1\r\n$1\r\n2"];
    for (permission, expected) in [
        (P::Asking, &["+OK"][..]),
        (P::Exists, &[":0"]),
        (P::Hget, &["_"]),
        (P::Hincrby, &[":0"]),
        (P::Hmget, &["_", "*1\r\n_"]),
        (P::Hset, &[":0"]),
        (P::Info, &["$1\r\nx"]),
        (P::Pttl, &[":0"]),
        (P::Time, &replies[6..]),
        (P::Zlexcount, &[":0"]),
        (P::Zrangebylex, &["_"]),
    ] {
        let is_accepted = |reply: &&str| {
            let mut decoder = Decoder::new(Limits::default());
            decoder.feed(format!("{reply}\r\n").as_bytes()).unwrap();
            denies(permission, decoder.decode().unwrap().unwrap()).is_ok()
        };
        let accepted: Vec<_> = replies.into_iter().filter(is_accepted).collect();
        assert_eq!(accepted, expected, "{permission:?}");
    }
}

#[test]
fn acl_md_contains_the_table() {
    let row = |Feature { name, needs, without, .. }: &Feature| {
        let rules = rules(needs.iter().copied()).replace('|', "\\|");
        format!("| {name} | `{rules}` | {without} |\n")
    };
    let table: String = FEATURES.iter().map(row).collect();
    assert!(PAGE.contains(&format!("--- |\n{table}\n")), "expected these rows:\n{table}");
}

#[test]
fn documented_users_have_exactly_the_permissions_in_the_table() {
    use Scope::{All, Cluster, Failover, Sentinel, Standalone};
    // Each user is found by a rule that only it has.
    for (rule, scopes) in [
        (P::WakeChannels, &[All, Failover, Standalone][..]),
        (P::SentinelMaster, &[Sentinel]),
        (P::ClusterSlots, &[All, Failover, Cluster]),
    ] {
        let mut users = PAGE.lines().filter(|line| line.starts_with("ACL SETUSER"));
        let code = users.find(|user| user.contains(rule.rule())).unwrap();
        let list = code.rsplit("-@all ").next().unwrap();
        let granted: BTreeSet<_> = list.split(' ').map(String::from).collect();
        let needed = rules_of(FEATURES.iter().filter(|it| scopes.contains(&it.scope)));
        assert_eq!(granted, needed, "{code}");
    }
}

#[test]
fn scripts_call_only_commands_that_their_lock_kind_requires() {
    let kinds = [
        LockKind::Exclusive,
        LockKind::MultiResource,
        LockKind::Shared,
        LockKind::Permit,
        LockKind::AnySlot,
    ];
    for (kind, verb) in kinds.into_iter().flat_map(|kind| Verb::ALL.map(|verb| (kind, verb))) {
        let Some(script) = Script::of(kind, verb) else { continue };
        let required = rules_of(features_of(kind, script.takes_counter_keys()).chain([&LOCKS]));
        let unlisted = &calls(script.source(), "redis.call") - &required;
        assert!(unlisted.is_empty(), "{script:?} calls {unlisted:?} for {kind:?}");
        // A script handles the failure of a protected call, so that permission may be optional.
        let unlisted = &calls(script.source(), "redis.pcall") - &rules_of(FEATURES);
        assert!(unlisted.is_empty(), "{script:?} calls {unlisted:?}");
    }
    assert!(calls(MARKER_SCRIPT, "redis.call").is_subset(&rules_of([&LOCKS, &FAILOVER])));
}

#[test]
fn queue_script_calls_only_commands_of_its_features() {
    let source = Script::Queue.source();
    // The counter is advanced inside Lua's `pcall`, so the commands of its three parts are optional.
    assert!(
        source.contains("pcall(advance_counter,")
            && source.matches("advance_counter(").count() == 1
    );
    let (start, rest) = source.split_once("local function advance_counter(").unwrap();
    let required = [start, rest.split_once("local function run_general(").unwrap().1].concat();
    assert_eq!(&calls(&required, "redis.call") - &rules_of([&LOCKS]), rules_of([&UNTRACKING]));
    let all = rules_of([&LOCKS, &WAIT_QUEUE, &FAST_HANDOFF, &SHARD_HANDOFF, &FENCED_HANDOFF]);
    let unlisted = &(&calls(source, "redis.call") | &calls(source, "redis.pcall")) - &all;
    // The script falls back to `GET`.
    assert_eq!(Vec::from_iter(unlisted), [P::Mget.rule()]);
    assert_eq!(P::WakeChannels.rule(), format!("&{CHANNEL_PREFIX}*"));
    assert!(source.contains(&format!("redis.pcall('PUBLISH','{CHANNEL_PREFIX}'..")));
}
