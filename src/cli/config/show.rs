//! `quorlock config`, which prints each setting with its source and reports invalid values.

use std::ffi::OsString;

use super::{Config, NodeArgs, Scope, group_builders};
use crate::{
    ConfigError, ConnectError, Settings,
    cli::{
        args::Cli,
        escape::quoted,
        exit::{Exit, Failure},
        output::{log, print},
    },
};

/// Prints the effective settings as TOML, each with its source in a comment.
///
/// A value that `quorlock run` would reject causes a warning but no failure, because a
/// configuration may be inspected on a machine that lacks the files that it names.
pub(crate) fn main(nodes: &NodeArgs) -> Result<Exit, Failure> {
    let config = Config::load(nodes, Settings::default(), Scope::Diagnose)?;
    let mut text = String::new();
    let settings = toml::Table::try_from(config.settings()).map_err(Failure::system)?;
    for (key, value) in &settings {
        let source = config.source(key).unwrap_or_default();
        text += &format!("{key} = {value} # {source}\n");
    }
    if config.password.is_some() {
        text += "# The password is hidden. It comes from QUORLOCK_PASSWORD\n";
    }
    if let Some(prefix) = config.key_prefix.as_ref().filter(|it| std::str::from_utf8(it).is_err()) {
        text += &format!("# TOML cannot hold the exact key prefix, which is {}\n", quoted(prefix));
    }
    print(text)?;
    let others = [unused_tls_settings(&config.settings()), invalid_option_variable()];
    for problem in config.problems().into_iter().chain(others.into_iter().flatten()) {
        log(format_args!("warning: {problem}"));
    }
    Ok(Exit::Code(0))
}

impl Config {
    /// Returns the name of the source that sets `key`.
    fn source(&self, key: &str) -> Option<&str> {
        let has_key = |settings: &Settings| {
            toml::Table::try_from(settings).is_ok_and(|table| table.contains_key(key))
        };
        self.layers.iter().find(|(_, settings)| has_key(settings)).map(|(source, _)| &**source)
    }

    /// Describes the invalid settings and unusable files.
    ///
    /// Validation stops at the first error, so it is repeated without the rejected setting.
    fn problems(&self) -> Vec<String> {
        let mut settings = self.settings();
        let mut problems = Vec::new();
        loop {
            let (message, name) = match self.validate(&settings) {
                Ok(()) => return problems,
                Err(problem) => problem,
            };
            let source = name.and_then(|name| self.source(name)).filter(|it| *it != "default");
            let source = source.map_or_default(|source| format!("; set by {source}"));
            let problem = format!("{message}{source}");
            if problems.contains(&problem) {
                return problems;
            }
            problems.push(problem);
            unset(&mut settings, name.unwrap_or_default());
        }
    }

    /// Returns the first error in `settings`, with the name of the setting if it concerns one.
    fn validate(&self, settings: &Settings) -> Result<(), (String, Option<&'static str>)> {
        let unnamed = |failure: Failure| (failure.message, None);
        let common = self.base_builder(settings).map_err(unnamed)?;
        for (_, builder) in group_builders(common, settings) {
            builder.validate().map_err(|error| match &error {
                ConnectError::Config(ConfigError::Setting { name, .. }) => {
                    (error.to_string(), Some(*name))
                }
                _ => (error.to_string(), None),
            })?;
        }
        self.builder_of(settings, b"").map(drop).map_err(unnamed)
    }
}

/// Resets the setting that a [`ConfigError::Setting`] names to the library's default.
fn unset(settings: &mut Settings, name: &str) {
    match name {
        "ttl" => {
            settings.ttl = None;
            // These limits are relative to the TTL, so the default TTL could violate them.
            for dependent in ["counter_ttl", "drift", "ttl_max"] {
                unset(settings, dependent);
            }
        }
        "client_name" => settings.client_name = None,
        "connect_timeout" => settings.connect_timeout = None,
        "counter_ttl" => settings.counter_ttl = None,
        "drift" => {
            settings.drift_constant = None;
            settings.drift_ppm = None;
        }
        "key_prefix" => settings.key_prefix = None,
        "label" => settings.label = None,
        "node_timeout" => settings.node_timeout = None,
        "password_file" => {
            settings.password_file = None;
            settings.user = None;
        }
        "pin" => settings.pin = None,
        "recheck" => settings.recheck = None,
        "retry" => {
            settings.retry_min = None;
            settings.retry_max = None;
        }
        "spin" => settings.spin = None,
        "ttl_max" => settings.ttl_max = None,
        _ => {}
    }
}

/// Describes TLS settings that apply to no node, because the user then probably expects encryption.
fn unused_tls_settings(settings: &Settings) -> Option<String> {
    let has_tls_settings = settings.ca.is_some() || settings.cert.is_some();
    let mut nodes = settings.nodes.iter().chain(settings.groups.values().flatten());
    let uses_tls = nodes.any(|node| node.to_string().starts_with("rediss"));
    (has_tls_settings && !uses_tls)
        .then(|| "ca and cert have no effect, because no node has a rediss:// URL".into())
}

/// Describes an invalid value in a variable such as `QUORLOCK_MAX_HOLD`, which belongs to an option
/// of `quorlock run` and not to a setting.
fn invalid_option_variable() -> Option<String> {
    let failure = Cli::parse_args(&["quorlock", "run", "r", "true"].map(OsString::from)).err()?;
    let error = failure.message.lines().next()?;
    Some(format!("{error}; set by the option's QUORLOCK_ variable"))
}
