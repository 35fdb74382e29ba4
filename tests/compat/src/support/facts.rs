//! The comparison of both builds, and the changes that `changes.toml` permits.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::Build;

/// Observations of one build, one per line of text.
pub type Facts = BTreeSet<String>;

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    change: Vec<Change>,
}

#[derive(Deserialize)]
struct Change {
    check: String,
    step: Option<String>,
    reason: Option<String>,
    facts: Vec<Replacement>,
}

#[derive(Deserialize)]
struct Replacement {
    old: String,
    new: Option<String>,
}

/// Asserts that the working tree keeps every fact of the release, except for the listed changes.
#[track_caller]
pub fn assert_preserved(check: &str, observe: impl Fn(Build) -> Facts) {
    let old = observe(Build::Release);
    let current = observe(Build::Current);
    assert!(!old.is_empty(), "{check}: nothing was observed of the release");
    let mut lost = &old - &current;
    let listed = changes().into_iter().filter(|change| change.check == check);
    for Replacement { old, new } in listed.flat_map(|change| change.facts) {
        let count = lost.len();
        lost.retain(|fact| match (fact.strip_suffix(&old), &new) {
            (Some(start), Some(new)) => !current.contains(&format!("{start}{new}")),
            (Some(_), None) => false,
            (None, _) => true,
        });
        assert!(lost.len() < count, "{check}: `{old}` in changes.toml matches nothing: {lost:#?}");
    }
    assert!(lost.is_empty(), "{check}: lost {lost:#?}\nadded {:#?}", &current - &old);
}

fn changes() -> Vec<Change> {
    toml::from_str::<File>(include_str!("../../changes.toml")).unwrap().change
}

#[test]
fn every_change_has_an_upgrade_step_or_a_reason() {
    let changelog = Build::Current.source("CHANGELOG.md");
    let section = changelog.split("\n## ").nth(1).unwrap();
    let section = section.split_whitespace().collect::<Vec<_>>().join(" ");
    for change in changes() {
        match change.step {
            Some(step) => assert!(section.contains(&step), "CHANGELOG.md lacks: {step}"),
            None => assert!(change.reason.is_some(), "a change of {} lacks both", change.check),
        }
    }
}
