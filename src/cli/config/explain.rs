//! Error messages for invalid settings in the environment or the configuration file.

use super::environment::KEYS;
use crate::cli::escape::{quoted, truncated};

/// Rewrites an error from parsing the configuration file `text`.
pub(super) fn file_error(text: &str, error: &toml::de::Error) -> String {
    let message = error.message();
    if let Some((key, expected)) =
        message.strip_prefix("unknown field `").and_then(|rest| rest.rsplit_once("`, expected "))
    {
        let known: Vec<_> = expected.split('`').skip(1).step_by(2).collect();
        return format!("unknown key {}; {}", value(key), key_advice(key, &known));
    }
    let assignment = error.span().and_then(|span| {
        let line = text.get(..span.start)?.rsplit('\n').next()?;
        let key = line.trim_end().strip_suffix('=')?.trim();
        Some((key, text.get(span)?.trim_matches(['"', '\''])))
    });
    match assignment {
        Some(("fencing", given)) => format!(
            r#"invalid value {} for fencing: expected "off", "confirmed" or "one-round-trip""#,
            value(given)
        ),
        Some((key, given)) if KEYS.contains(&key) && !given.is_empty() => {
            format!("invalid value {} for {key}: {}", value(given), reason(message))
        }
        // Any other value may be a URL or a password.
        Some((key, _)) if message.starts_with("invalid type") => {
            format!("invalid value for {}: {}", value(key), reason(message))
        }
        _ => reason(message),
    }
}

/// Rewrites a deserialization error so that it names the expected value in plain words, and omits
/// the given value. Returns an unrecognized message unchanged.
pub(super) fn reason(message: &str) -> String {
    let is_from_serde = ["invalid type", "invalid value", "unknown variant"]
        .iter()
        .any(|start| message.starts_with(start));
    let parts = if is_from_serde { message.rsplit_once(", expected ") } else { None };
    let Some((_, expected)) = parts else {
        return match message {
            _ if message.starts_with("string values must be quoted") => "put the value in quotes",
            "wanted string or table" => "expected a string in quotes",
            _ => message,
        }
        .into();
    };
    let expected = match expected {
        "a boolean" => "true or false",
        "a sequence" => "a list of URLs in brackets, as in [\"redis://HOST\"]",
        "a string" | "path string" => "a string in quotes",
        "a map" | "struct Settings" => "a table, as in [group.NAME]",
        "u32" => "a whole number from 0 to 4294967295",
        other => other,
    };
    format!("expected {}", expected.replace('`', ""))
}

/// Quotes the value of a setting for a message. Hides a value that may be a misplaced URL.
pub(super) fn value(text: &str) -> String {
    name(if text.contains("://") || text.contains(['@', '=']) { "***" } else { text })
}

/// Quotes the name of a key or group for a message.
pub(super) fn name(text: &str) -> String {
    quoted(truncated(text).as_bytes())
}

/// Returns the remedy for an unknown `key`, in a table that accepts the `known` keys.
fn key_advice(key: &str, known: &[&str]) -> String {
    let key = truncated(key).to_ascii_lowercase().replace('-', "_");
    let is_top_level = !known.contains(&"nodes");
    let key = match usual_name(&key) {
        "password" | "pass" => return "use password_file, or set QUORLOCK_PASSWORD".into(),
        "tls" | "ssl" => return "for TLS, use rediss:// URLs in nodes".into(),
        "db" | "database" | "port" => return "put it in the URL: redis://HOST:PORT/DB".into(),
        key if COMMAND_OPTIONS.contains(&key) => {
            let option = key.replace('_', "-");
            let variable = key.to_ascii_uppercase();
            return format!("it cannot be set in the file; use --{option} or QUORLOCK_{variable}");
        }
        key => key,
    };
    if is_top_level && (key == "nodes" || KEYS.contains(&key)) {
        return format!("put {key} in a [group.NAME] table");
    }
    let distances = known.iter().map(|known| (strsim::osa_distance(key, known), *known));
    match distances.filter(|(distance, known)| *distance <= known.len() / 3).min() {
        Some((_, closest)) => format!("did you mean {closest}?"),
        None if is_top_level => "expected default or a [group.NAME] table".into(),
        None => format!("the keys are nodes, groups, {}", KEYS.join(", ")),
    }
}

/// Returns the setting that other programs call `key`, or else `key` itself.
pub(super) fn usual_name(key: &str) -> &str {
    match key {
        "wait" => "timeout",
        "node" | "url" | "urls" | "host" | "hosts" | "servers" => "nodes",
        "prefix" | "namespace" => "key_prefix",
        "username" => "user",
        "lease" | "expire" | "expiry" => "ttl",
        "cacert" | "ca_cert" | "ca_file" => "ca",
        "fingerprint" | "pins" => "pin",
        "sni" => "server_name",
        key => key,
    }
}

/// Options of `quorlock run` that have an environment variable but are not settings.
pub(super) const COMMAND_OPTIONS: [&str; 11] = [
    "at_least",
    "clear_env",
    "conflict_exit_code",
    "forward_signals",
    "kill_after",
    "max_hold",
    "on_lost",
    "quiet",
    "release_on_failure",
    "report",
    "verbose",
];
