//! Detection of settings that the user has written down but that do not apply.
//!
//! A client that misses its nodes or key prefix works normally, but does not exclude the others.

use std::{collections::BTreeSet, env};

use clap::{ArgMatches, Command, parser::ValueSource};

use super::{
    environment::{KEYS, boolean, value, variable_of},
    explain,
};
use crate::{NodeConfig, Settings, cli::output::log};

/// Returns the settings that matter for exclusion, which the unused `groups` of a file set and
/// `given` lacks. If `default` is on the same nodes, it alone decides. Otherwise nothing is missed
/// if `given` is consistent with any group on those nodes.
///
/// If no group has a node in common with `given`, the key prefix of `default` still counts, because
/// a node can have several names.
pub(super) fn missed_keys<'a>(
    groups: impl Iterator<Item = &'a Settings>,
    default: Option<&Settings>,
    given: &Settings,
) -> Vec<&'static str> {
    let missed = |group: &Settings| {
        let keys = [
            ("key_prefix", lacks_prefix(given, group)),
            ("restart_guard", group.restart_guard.is_some() && given.restart_guard.is_none()),
            ("ttl_max", group.ttl_max.is_some() && given.ttl_max.is_none()),
        ];
        Vec::from_iter(keys.into_iter().filter_map(|(key, is_missed)| is_missed.then_some(key)))
    };
    let given_names: BTreeSet<_> = names(given).collect();
    let shares_node = |group: &&Settings| names(group).any(|name| given_names.contains(name));
    if let Some(default) = default.filter(shares_node) {
        return missed(default);
    }
    groups.filter(shares_node).map(missed).min_by_key(Vec::len).unwrap_or_else(|| {
        Vec::from_iter(default.filter(|group| lacks_prefix(given, group)).map(|_| "key_prefix"))
    })
}

fn lacks_prefix(given: &Settings, group: &Settings) -> bool {
    given.key_prefix.is_none() && group.key_prefix.as_ref().is_some_and(|it| !it.is_empty())
}

fn names(settings: &Settings) -> impl Iterator<Item = &str> {
    settings.nodes.iter().chain(settings.groups.values().flatten()).map(NodeConfig::name)
}

/// Warns about each variable whose name resembles one that quorlock reads.
///
/// There is no warning if the right variable is set too, or if `is_argument` returns `true` for its
/// setting, because scripts may have variables of their own.
pub(super) fn warn_about_misspelled_variables(is_argument: impl Fn(&str) -> bool) {
    for (name, _) in env::vars_os().filter(|(name, _)| value(name).is_some()) {
        let name = name.to_string_lossy();
        let Some(key) = intended_key(&name) else { continue };
        let variable = variable_of(key);
        if value(&variable).is_none() && !is_argument(key) {
            log(format_args!(
                "warning: the variable {} is ignored; did you mean {variable}?",
                explain::name(&name)
            ));
        }
    }
}

/// Warns about each variable that is named after an option of `subcommand` which has no variable,
/// unless that option is `given`.
///
/// Such options describe a single request. A nested `quorlock` would inherit a variable for them,
/// and could take a shared lock in place of an exclusive one.
pub(crate) fn warn_about_option_variables(subcommand: &Command, given: &ArgMatches) {
    for option in subcommand.get_arguments().filter(|option| !option.is_hide_set()) {
        // `run` itself sets QUORLOCK_RESOURCE and QUORLOCK_TOKEN for its command.
        let name = match option.get_long() {
            None | Some("resource" | "token") => continue,
            Some(name) => name,
        };
        let variable = variable_of(name);
        let is_wanted =
            value(&variable).is_some_and(|value| boolean(&value.to_string_lossy()) != Some(false));
        let is_given =
            given.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine);
        if is_wanted && !is_given && intended_key(&variable).is_none() {
            log(format_args!("warning: the variable {variable} is ignored; pass --{name} instead"));
        }
    }
}

/// Returns the setting or option for which the variable `name` is, or is probably meant.
fn intended_key(name: &str) -> Option<&'static str> {
    // Some readers of env files leave a byte order mark or spaces in the name.
    let name = name.trim_start_matches('\u{feff}').trim().to_ascii_lowercase().replace('-', "_");
    let key = explain::usual_name(name.strip_prefix("quorlock_")?);
    let others = ["config", "group", "nodes", "nodes_file", "password"];
    let known = KEYS.into_iter().chain(explain::COMMAND_OPTIONS).chain(others);
    let distances = known.map(|known| (strsim::osa_distance(key, known), known));
    // This is stricter than for keys in a file, because unknown variables are legitimate.
    let close = distances.filter(|(distance, known)| *distance <= known.len() / 5);
    close.min().map(|(_, known)| known)
}
