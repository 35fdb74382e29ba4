//! The names of URL parameters: other clients' spellings, and advice for unsupported names.

use super::parameters::{PARAMETERS, Reason, Setter};

/// Returns the canonical name and the setter of the parameter `name`, if it is supported.
pub(super) fn find(name: &str) -> Option<(&'static str, Setter)> {
    let (_, canonical) = spellings().find(|(spelling, _)| letters(spelling).eq(letters(name)))?;
    PARAMETERS.iter().copied().find(|(known, _)| *known == canonical)
}

/// Returns `true` if `name` is a parameter of quorlock or of another client. An error may quote
/// such a name. Any other name may be part of a password.
pub(super) fn is_known(name: &str) -> bool {
    find(name).is_some() || replacement(name).is_some() || is_irrelevant(name)
}

/// Returns `true` if `name` only tunes another client, and selects no server, data or security.
pub(super) fn is_irrelevant(name: &str) -> bool {
    IRRELEVANT.iter().any(|known| letters(known).eq(letters(name)))
}

/// Returns the error for the unsupported parameter `name`, without quoting the name.
pub(super) fn advice(name: &str) -> Reason {
    match (replacement(name), closest(name)) {
        (Some(advice), _) => format!("unsupported parameter; {advice}").into(),
        (None, Some(closest)) => format!("unknown parameter; did you mean {closest}?").into(),
        (None, None) => UNKNOWN.into(),
    }
}

/// Returns each accepted spelling of a parameter, with the parameter's canonical name.
fn spellings() -> impl Iterator<Item = (&'static str, &'static str)> {
    let aliases =
        ALIASES.iter().flat_map(|(name, aliases)| aliases.iter().map(|alias| (*alias, *name)));
    PARAMETERS.iter().map(|(name, _)| (*name, *name)).chain(aliases)
}

/// Returns the remedy for a parameter of another client that has no exact equivalent.
fn replacement(name: &str) -> Option<&'static str> {
    Some(match &*normalized(name) {
        "timeout" | "sockettimeout" | "readtimeout" | "writetimeout" | "commandtimeout"
        | "synctimeout" => "use node_timeout with a unit, as in node_timeout=200ms",
        "socketconnecttimeout" | "dialtimeout" | "connectiontimeout" => {
            "use connect_timeout with a unit, as in connect_timeout=3s"
        }
        "sslcapath" | "capath" => "use ca with a PEM file, as in ca=/etc/redis/ca.pem",
        "sentinelmasterid" | "mastername" | "servicename" => {
            "put the service in the path, as in redis+sentinel://HOST,HOST/SERVICE"
        }
        "addr" => "list all hosts in the URL, as in redis+cluster://HOST,HOST",
        "keyprefix" | "prefix" => "remove it, and use the key_prefix setting",
        _ => return None,
    })
}

/// Returns the parameter that `name` misspells or abbreviates, if one is close enough.
fn closest(name: &str) -> Option<&'static str> {
    let name: String = letters(name).take(COMPARED_CHARS_MAX).collect();
    let distances = spellings().filter_map(|(spelling, canonical)| {
        let spelling = normalized(spelling);
        let distance = strsim::levenshtein(&name, &spelling);
        let is_abbreviation = name.len() >= 4 && spelling.starts_with(&name);
        (is_abbreviation || distance <= spelling.len() / 4).then_some((distance, canonical))
    });
    distances.min().map(|(_, canonical)| canonical)
}

fn normalized(name: &str) -> String {
    letters(name).collect()
}

/// Removes the differences between `client_name`, `client-name` and `clientName`.
fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| !matches!(c, '_' | '-')).map(|c| c.to_ascii_lowercase())
}

/// Bounds the work for a very long name, which is not close to any parameter.
const COMPARED_CHARS_MAX: usize = 64;

/// Canonical parameter names, each with the names that have the same meaning in other clients.
const ALIASES: &[(&str, &[&str])] = &[
    ("ca", &["ssl_ca_certs", "sslrootcert", "tls_ca", "cacert"]),
    ("cert", &["ssl_certfile", "sslcert", "tls_cert"]),
    ("db", &["database", "virtual_host"]),
    ("insecure", &["skip_verify", "insecure_skip_verify"]),
    ("key", &["ssl_keyfile", "sslkey", "tls_key"]),
    ("pass", &["password"]),
    ("sentinel_pass", &["sentinel_password"]),
    ("sentinel_user", &["sentinel_username"]),
    ("server_name", &["sni"]),
    ("ssl", &["tls"]),
    ("ssl_cert_reqs", &["verify_peer", "reject_unauthorized"]),
    ("user", &["username"]),
];

const IRRELEVANT: &[&str] = &[
    "abort_connect",
    "decode_responses",
    "enable_offline_queue",
    "enable_ready_check",
    "encoding",
    "family",
    "health_check_interval",
    "keep_alive",
    "lazy_connect",
    "max_connections",
    "max_idle_conns",
    "max_retries",
    "max_retries_per_request",
    "min_idle_conns",
    "no_delay",
    "pool_size",
    "pool_timeout",
    "retry_on_timeout",
    "socket_keepalive",
];

pub(super) const UNKNOWN: &str = "unknown parameter; remove it, or use db, user, pass, password_file, client_name, connect_timeout, node_timeout, startup_quarantine, ca, pin, cert, key, server_name, sentinel_user, sentinel_pass or sentinel_password_file";
