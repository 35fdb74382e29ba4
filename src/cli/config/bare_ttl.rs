//! The warning about a long TTL without a unit.
//!
//! Most lock libraries count in milliseconds, so `30000` is rarely meant as eight hours. The
//! mistake would show only after a crash, when the lock stays for that long.

use std::time::Duration;

use clap::ArgMatches;

use crate::cli::{output::log, parse};

/// Warns if `--ttl` or `--ttl-max` is `given` with such a value.
pub(crate) fn warn_about_bare_ttl_options(given: &ArgMatches) {
    for key in KEYS {
        let Ok(Some(values)) = given.try_get_raw(key) else { continue };
        for value in values {
            warn(key, &value.to_string_lossy(), &format!("--{}", key.replace('_', "-")));
        }
    }
}

/// Warns if the `group` of a configuration file has such a value that `overrides` does not replace.
pub(super) fn warn_about_group(group: &toml::Value, overrides: &toml::Table, source: &str) {
    for key in KEYS.into_iter().filter(|key| !overrides.contains_key(*key)) {
        if let Some(value) = group.get(key) {
            warn(key, &value.to_string(), &format!("{key} in {source}"));
        }
    }
}

/// Warns if the setting `key` is a TTL, and `value` is a bare number above [`PLAUSIBLE_MAX`].
pub(super) fn warn(key: &str, value: &str, source: &str) {
    let number = value.trim_matches(['"', '\'', ' ']);
    let is_bare = number.chars().all(|it| it.is_ascii_digit() || it == '.');
    let Ok(ttl) = parse::duration(number) else { return };
    if KEYS.contains(&key) && is_bare && ttl > PLAUSIBLE_MAX {
        let hours = ttl.as_secs_f64() / 3600.0;
        log(format_args!(
            "warning: {source} is {number} seconds, or {hours:.1} hours; write {number}ms for \
             milliseconds, or {number}s to confirm it"
        ));
    }
}

/// The settings that are TTLs.
const KEYS: [&str; 2] = ["ttl", "ttl_max"];

/// The longest TTL that a bare number gives without a warning. As milliseconds, it would be 3.6 s.
const PLAUSIBLE_MAX: Duration = Duration::from_secs(3600);
