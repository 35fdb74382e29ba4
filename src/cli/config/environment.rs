//! Settings from the environment. Each variable is `QUORLOCK_` plus the setting's name in capitals.

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStringExt,
};

use clap::{
    Arg, Command,
    builder::{BoolishValueParser, OsStringValueParser, TypedValueParser},
    error::ErrorKind,
};

use super::{Scope, bare_ttl, explain, unused};
use crate::{
    Fencing, FileKind, NodeConfig, Settings,
    cli::{escape::printable, exit::Failure, output::log},
};

pub(crate) const NODES: &str = "QUORLOCK_NODES";
const NODES_FILE: &str = "QUORLOCK_NODES_FILE";
pub(crate) const PASSWORD: &str = "QUORLOCK_PASSWORD";

/// Variables that may contain passwords.
pub(crate) const SECRETS: [&str; 2] = [NODES, PASSWORD];

/// Reads settings from the `QUORLOCK_*` environment variables. Returns the name of each variable
/// that is set, with the settings parsed from it.
///
/// `args` holds the settings from the command line. A variable that they override is skipped, so an
/// invalid value in it is not an error. Nor is it in a variable that `scope` does not use.
///
/// `selects_nodes` is `true` if the command line selects the nodes, directly or through a
/// configuration file. The variables that list nodes are then skipped too.
pub(super) fn settings(
    args: &Settings,
    selects_nodes: bool,
    scope: Scope,
) -> Result<Vec<(String, Settings)>, Failure> {
    let overridden = toml::Table::try_from(args).map_err(Failure::system)?;
    unused::warn_about_misspelled_variables(|key| match key {
        "config" | "group" | "nodes" | "nodes_file" => selects_nodes,
        key => overridden.contains_key(key),
    });
    let mut layers = Vec::new();
    if !selects_nodes {
        layers.extend(nodes()?);
    }
    for key in KEYS.into_iter().filter(|key| !overridden.contains_key(*key)) {
        let variable = variable_of(key);
        if scope.uses(key) {
            bare_ttl::warn(key, &text(&variable).unwrap_or_default(), &variable);
        }
        match read(key, &variable) {
            Ok(settings) => layers.extend(settings.map(|settings| (variable, settings))),
            Err(failure) if scope.uses(key) => return Err(failure),
            Err(_) if scope != Scope::Diagnose => {}
            Err(failure) => log(format_args!("warning: {}; it is ignored", failure.message)),
        }
    }
    Ok(layers)
}

/// Reads the setting `key` from `variable`. Returns `None` if the variable is unset.
fn read(key: &str, variable: &str) -> Result<Option<Settings>, Failure> {
    if value(variable).is_none() {
        return Ok(None);
    }
    let value = text(variable)?;
    // This variable also belongs to the flag `--fencing`.
    if let ("fencing", Some(is_on)) = (key, boolean(&value)) {
        let fencing = Some(if is_on { Fencing::Confirmed } else { Fencing::Off });
        return Ok(Some(Settings { fencing, ..Settings::default() }));
    }
    setting(key, &value).map(Some).map_err(|error| {
        Failure::usage(invalid_value(&value, variable, &explain::reason(error.message())))
    })
}

fn invalid_value(value: &str, variable: &str, reason: &str) -> String {
    format!("invalid value {} for {variable}: {reason}", explain::value(value))
}

/// Returns the parser for a flag that has a variable.
pub(crate) fn flag_parser() -> impl TypedValueParser<Value = bool> {
    FlagParser
}

/// A parser for booleans whose error names the variable, because the flag itself takes no value.
#[derive(Clone)]
struct FlagParser;

impl TypedValueParser for FlagParser {
    type Value = bool;

    fn parse_ref(
        &self,
        _: &Command,
        flag: Option<&Arg>,
        value: &OsStr,
    ) -> clap::error::Result<bool> {
        let value = value.to_string_lossy();
        boolean(&value).ok_or_else(|| {
            let variable = variable_of(flag.and_then(Arg::get_long).unwrap_or_default());
            let message = invalid_value(&value, &variable, "expected true or false");
            clap::Error::raw(ErrorKind::InvalidValue, message)
        })
    }
}

/// Returns the name of the variable for a setting or a long option.
pub(super) fn variable_of(name: &str) -> String {
    format!("QUORLOCK_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the parser for `--fencing`. Only a boolean in its variable sets the flag; other values
/// apply through the setting.
pub(crate) fn fencing_parser() -> impl TypedValueParser<Value = bool> {
    OsStringValueParser::new().map(|value| boolean(&value.to_string_lossy()) == Some(true))
}

/// Returns the password for nodes whose URL does not include one.
pub(super) fn password() -> Option<Vec<u8>> {
    value(PASSWORD).map(OsStringExt::into_vec)
}

/// Reads an environment variable and strips trailing carriage returns, which an env file with CRLF
/// line endings leaves there.
///
/// Returns `None` if the variable is unset or empty.
pub(super) fn value(variable: impl AsRef<OsStr>) -> Option<OsString> {
    let mut bytes = env::var_os(variable)?.into_vec();
    while bytes.ends_with(b"\r") {
        bytes.pop();
    }
    (!bytes.is_empty()).then(|| OsString::from_vec(bytes))
}

fn has_carriage_return(variable: impl AsRef<OsStr>) -> bool {
    env::var_os(variable).is_some_and(|value| value.into_vec().ends_with(b"\r"))
}

/// Applies the rules of [`value`] to the environment variable behind a clap option. An empty
/// variable counts as unset, and trailing carriage returns are stripped.
pub(crate) fn normalize_variable(option: Arg) -> Arg {
    let Some(variable) = option.get_env() else {
        return option;
    };
    match value(variable) {
        None => option.env(None),
        // clap only accepts static defaults.
        Some(value) if has_carriage_return(variable) => {
            option.env(None).default_value(&*Box::leak(value.into_boxed_os_str()))
        }
        Some(_) => option,
    }
}

/// Warns if other clients may take a different `QUORLOCK_KEY_PREFIX` from the same env file, and so
/// lock different keys.
///
/// A shell removes quotes and spaces around a value, but `docker run --env-file` does not.
pub(super) fn warn_about_prefix() {
    let prefix = text("QUORLOCK_KEY_PREFIX").unwrap_or_default();
    let is_quoted = |quote| prefix.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote));
    if prefix.trim() != prefix || ['"', '\''].into_iter().any(is_quoted) {
        log(
            "warning: the quotes or spaces around QUORLOCK_KEY_PREFIX are part of the keys, so clients \
             without them are not excluded; remove them, or pass the prefix with --key-prefix",
        );
    }
}

/// Reads a variable as UTF-8. Returns an empty string if it is unset.
pub(super) fn text(variable: &str) -> Result<String, Failure> {
    let text = value(variable).unwrap_or_default().into_string();
    text.map_err(|_| {
        Failure::usage(format_args!(
            "{variable} is not valid UTF-8; in a URL, percent-encode other bytes, as in %FF"
        ))
    })
}

/// Parses `value` as the type of setting `key`.
fn setting(key: &str, value: &str) -> Result<Settings, toml::de::Error> {
    let read = |value| toml::Table::from_iter([(key.into(), value)]).try_into();
    read(toml::Value::String(value.into())).or_else(|error: toml::de::Error| {
        // A duration may be in quotes, but it does not take TOML's other ways to write a number.
        let is_other_type = error.message().starts_with("invalid type");
        let readings = [value.parse().ok(), boolean(value).map(Into::into)].into_iter().flatten();
        let mut readings = readings.filter(|value: &toml::Value| is_other_type || value.is_str());
        readings.find_map(|value| read(value).ok()).ok_or(error)
    })
}

/// Parses a boolean, such as `true`, `1`, `yes` or `off`.
pub(super) fn boolean(value: &str) -> Option<bool> {
    BoolishValueParser::new().parse_ref(&Command::default(), None, value.as_ref()).ok()
}

/// Reads the node list from `QUORLOCK_NODES`, or else from the file in `QUORLOCK_NODES_FILE`.
/// Returns a description of the source with the settings.
fn nodes() -> Result<Option<(String, Settings)>, Failure> {
    let mut source = String::from(NODES);
    let mut list = text(NODES)?;
    let file = text(NODES_FILE)?;
    let has_list = !list.trim().is_empty();
    if has_list && !file.is_empty() {
        log(format_args!("warning: {NODES_FILE} is ignored, because {NODES} is set"));
    } else if !file.is_empty() {
        let path = printable(&file);
        source = format!("{NODES_FILE}, {path}");
        list = FileKind::Nodes.read_to_string(&file).map_err(|error| {
            Failure::usage(format_args!("cannot read {path} ({NODES_FILE}): {error}"))
        })?;
    }
    let nodes = NodeConfig::parse_list(&list)
        .map_err(|error| Failure::usage(format_args!("{source}: {error}")))?;
    if nodes.is_empty() && (has_list || !file.is_empty()) {
        log(format_args!(
            "warning: {source} lists no nodes, so those of the configuration file apply, if any"
        ));
    }
    Ok((!nodes.is_empty()).then(|| (source, Settings { nodes, ..Settings::default() })))
}

/// The names of all settings except `nodes` and `groups`.
pub(super) const KEYS: [&str; 32] = [
    "ca",
    "cert",
    "client_name",
    "connect_timeout",
    "counter_ttl",
    "drift_constant",
    "drift_ppm",
    "fencing",
    "hand_overs",
    "keep_alive",
    "key",
    "key_prefix",
    "label",
    "lease_cache",
    "linger",
    "node_timeout",
    "password_file",
    "pin",
    "recheck",
    "repair",
    "restart_guard",
    "retry_grows",
    "retry_max",
    "retry_min",
    "server_name",
    "spin",
    "timeout",
    "tracking",
    "ttl",
    "ttl_max",
    "user",
    "wait_queue",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_has_a_variable() {
        let defaults = toml::Table::try_from(Settings::defaults()).unwrap();
        assert!(defaults.keys().all(|key| KEYS.contains(&&**key)), "{defaults}");
        for key in KEYS {
            let read = ["1s", "1", "true", "off"].map(|value| setting(key, value).is_ok());
            assert!(read.contains(&true), "{key}");
        }
        let error = setting("no_such_key", "").unwrap_err().to_string();
        let known = error.matches('`').count() / 2 - 1;
        assert_eq!(known, KEYS.len() + ["nodes", "groups"].len(), "{error}");
    }
}
