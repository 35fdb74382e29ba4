//! Asking a node what it is, and whether we may do there what locks take: the bytes, and what the replies mean.

use std::time::Duration;

use bytes::{BufMut, BytesMut};

use crate::redlock::wire::{
    acl::Permission,
    resp::{
        decode::{Kind, Reply},
        encode::command,
    },
    server_error::{ServerError, words},
};
use crate::{error::NodeError, redlock::util::hash_slot::beside, types::node_report::NodeReport};

/// Appends two questions. Each is answered by one reply, in this order.
pub(crate) fn ask(out: &mut impl BufMut) {
    command(out, &[b"INFO"]);
    command(out, &[b"CONFIG", b"GET", b"appendfsync"]);
}

/// Takes in the reply to `INFO`, if it is one.
pub(crate) fn info(reply: Reply<'_>, node: &mut NodeReport) {
    let (Kind::Bulk(text) | Kind::Verbatim(text)) = reply.kind() else {
        return;
    };
    let text = String::from_utf8_lossy(text);
    for (field, value) in text.lines().filter_map(|line| line.split_once(':')) {
        let told = || Some(plain(value.as_bytes()));
        match field {
            "connected_slaves" => {
                node.replicas = value.parse().ok();
                node.needs_replicas = Some(false);
            }
            // Told only where it is so, and behind that.
            "min_slaves_good_slaves" => node.needs_replicas = Some(true),
            "aof_enabled" => node.append_only = Some(value == "1"),
            "maxmemory" => node.memory_bytes_max = value.parse().ok(),
            "maxmemory_policy" => node.eviction_policy = told(),
            // Valkey has its own name for it.
            "redis_mode" | "server_mode" => node.cluster = Some(value == "cluster"),
            "role" => node.role = told(),
            "run_id" => node.run_ids.push(value.into()),
            "uptime_in_seconds" => node.uptime = value.parse().ok().map(Duration::from_secs),
            "used_memory" => node.memory_bytes = value.parse().ok(),
            _ => {
                let name = field.strip_suffix("_version").filter(|name| SERVERS.contains(name));
                // All of them also say which Redis they are like.
                if let Some(name) = name.filter(|name| *name != "redis" || node.server.is_none()) {
                    node.server = Some(plain(format!("{name} {value}").as_bytes()));
                }
            }
        }
    }
}

const SERVERS: [&str; 5] = ["dragonfly", "garnet", "kvrocks", "redis", "valkey"];

/// Takes in the reply to `CONFIG GET`, if it is one.
pub(crate) fn appendfsync(reply: Reply<'_>, node: &mut NodeReport) {
    if let Some(Kind::Bulk(value)) = reply.children().nth(1).map(|value| value.kind()) {
        node.appendfsync = Some(plain(value));
    }
}

/// Fit to be shown.
fn plain(text: &[u8]) -> Box<str> {
    words(text).as_ref().into()
}

pub(crate) fn ask_time(out: &mut impl BufMut) {
    command(out, &[b"TIME"]);
}

/// What the server's clock says, since 1970.
pub(crate) fn time(reply: Reply<'_>) -> Option<Duration> {
    let mut parts = reply.children().map(|part| match part.kind() {
        Kind::Bulk(digits) => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    });
    let secs = Duration::from_secs(parts.next()??);
    secs.checked_add(Duration::from_micros(parts.next()??))
}

/// Appends a lock on the key, which ends by itself.
pub(crate) fn lock(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"SET", key, b"quorlock check", b"NX", b"PX", TTL_MILLIS]);
}

/// Appends a probe for each permission that applies to the server. One of them deletes `key`.
///
/// Returns the permissions in the order of their replies.
pub(crate) fn probe_permissions(
    out: &mut BytesMut,
    key: &[u8],
    prefix: &[u8],
    node: &NodeReport,
    follows_redirects: bool,
) -> Vec<Permission> {
    // The counter's slot does not matter, because a server checks the ACL before it redirects.
    let counter = beside(&[prefix, b"nobody"].concat(), b":fencing-counter");
    let counter = counter.filter(|_| node.cluster == Some(true) && !prefix.contains(&b'}'));
    let mut probed = Vec::new();
    for &permission in Permission::ALL {
        let words = match (permission, &counter) {
            (Permission::Asking, _) if !follows_redirects => continue,
            (Permission::CounterKeys, None) => continue,
            (Permission::CounterKeys, Some(counter)) => permission.probe(counter),
            _ => permission.probe(key),
        };
        if !words.is_empty() {
            command(out, &words);
            probed.push(permission);
        }
    }
    probed
}

/// Records the result of a probe in the report. `keys` is the pattern that covers the probe key.
pub(crate) fn record_probe(
    node: &mut NodeReport,
    permission: Permission,
    (prefix, keys): (&[u8], &str),
    result: &Result<(), NodeError>,
) {
    if matches!(permission, Permission::Eval | Permission::Evalsha) {
        node.scripts = Some(result.is_ok() || node.scripts == Some(true));
    }
    let Err(error @ NodeError::Auth(_)) = result else {
        return;
    };
    let rule = match (permission, ServerError::told(error) == Some(ServerError::KeyDenied)) {
        (Permission::CounterKeys, false) => return,
        (Permission::CounterKeys, true) | (_, false) => permission.rule_for(prefix).into(),
        (_, true) => keys.into(),
    };
    if !node.missing_rights.contains(&rule) {
        node.missing_rights.push(rule);
    }
}

/// What a server says to one of these. That it does not suit the key is no error.
pub(crate) fn tried(reply: Reply<'_>) -> Result<(), NodeError> {
    match reply.kind() {
        Kind::Error(text) | Kind::BulkError(text) => match ServerError::of(text) {
            ServerError::NotALock => Ok(()),
            error => Err(error.to_node_error(text)),
        },
        _ => Ok(()),
    }
}

/// Long beside two round trips, so that it is there for all that is tried on it.
const TTL_MILLIS: &[u8] = b"60000";
