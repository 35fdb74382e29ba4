//! Queries that fill in a [`NodeReport`]: the server's configuration, its clock and the user's ACL
//! permissions.

use std::time::Duration;

use bytes::{BufMut, BytesMut};

use crate::{
    error::NodeError,
    redlock::{
        kind::Sharing,
        util::hash_slot::sibling_key,
        wire::{
            acl::Permission,
            command::Invocation,
            queue::{self, Call, Entry, Operation, Peer, Ticket},
            resp::{
                decode::{Reply, ReplyKind},
                encode::command,
            },
            server_error::{ServerError, sanitize, strip_script_wrapper},
        },
    },
    types::NodeReport,
};

/// The settings that decide when the append-only file is synced. Before Redis 7, `CONFIG GET` takes
/// only one.
pub(crate) const SYNC_SETTINGS: [&[u8]; 2] = [APPENDFSYNC, NO_APPENDFSYNC_ON_REWRITE];
const APPENDFSYNC: &[u8] = b"appendfsync";
const NO_APPENDFSYNC_ON_REWRITE: &[u8] = b"no-appendfsync-on-rewrite";

/// Appends `INFO`, and a `CONFIG GET` for each of [`SYNC_SETTINGS`]. Pass the first reply to
/// [`record_info`] and the others to [`record_setting`].
pub(crate) fn encode(out: &mut impl BufMut) {
    command(out, &[b"INFO"]);
    for name in SYNC_SETTINGS {
        command(out, &[b"CONFIG", b"GET", name]);
    }
}

/// Copies the relevant fields of an `INFO` reply into `node`. Ignores any other reply, such as an
/// error.
pub(crate) fn record_info(reply: Reply<'_>, node: &mut NodeReport) {
    let (ReplyKind::Bulk(text) | ReplyKind::Verbatim(text)) = reply.kind() else {
        return;
    };
    let text = String::from_utf8_lossy(text);
    for (field, value) in text.lines().filter_map(|line| line.split_once(':')) {
        let shown = || Some(sanitized(value.as_bytes()));
        match field {
            "connected_slaves" => {
                node.replicas = value.parse().ok();
                node.needs_replicas = Some(false);
            }
            // This field is present only if the server requires replicas for writes. It comes after
            // `connected_slaves`.
            "min_slaves_good_slaves" => node.needs_replicas = Some(true),
            "aof_enabled" => node.append_only = Some(value == "1"),
            "evicted_keys" => node.evicted_keys = value.parse().unwrap_or(0),
            "maxmemory" => node.memory_bytes_max = value.parse().ok(),
            "maxmemory_policy" => node.eviction_policy = shown(),
            // Valkey calls this field `server_mode`.
            "redis_mode" | "server_mode" => node.cluster = Some(value == "cluster"),
            "role" => node.role = shown(),
            "run_id" => node.run_ids.push(value.into()),
            "uptime_in_seconds" => node.uptime = value.parse().ok().map(Duration::from_secs),
            "used_memory" => node.memory_bytes = value.parse().ok(),
            _ => {
                let name = field.strip_suffix("_version").filter(|name| SERVERS.contains(name));
                // Other servers also report a compatible `redis_version`, so their own version
                // takes precedence.
                if let Some(name) = name.filter(|name| *name != "redis" || node.server.is_none()) {
                    node.server = Some(sanitized(format!("{name} {value}").as_bytes()));
                }
            }
        }
    }
}

/// Server products that are recognised by a `<name>_version` field in `INFO`.
const SERVERS: [&str; 5] = ["dragonfly", "garnet", "kvrocks", "redis", "valkey"];

/// Copies the reply to `CONFIG GET name` into `node`. Ignores any other reply, such as an error.
pub(crate) fn record_setting(name: &[u8], reply: Reply<'_>, node: &mut NodeReport) {
    let Some(ReplyKind::Bulk(value)) = reply.children().nth(1).map(|value| value.kind()) else {
        return;
    };
    match name {
        APPENDFSYNC => node.appendfsync = Some(sanitized(value)),
        NO_APPENDFSYNC_ON_REWRITE => node.skips_sync_in_rewrite = value == b"yes",
        _ => {}
    }
}

/// Appends the query for the number of keys. Unlike `DBSIZE`, it needs no further permission.
pub(crate) fn encode_key_count(out: &mut impl BufMut) {
    command(out, &[b"INFO", b"keyspace"]);
}

/// Parses the reply to [`encode_key_count`], and returns the number for the database `db`.
pub(crate) fn parse_key_count(reply: Reply<'_>, db: u32) -> Option<u64> {
    let (ReplyKind::Bulk(text) | ReplyKind::Verbatim(text)) = reply.kind() else {
        return None;
    };
    let (_, rest) = std::str::from_utf8(text).ok()?.split_once(&format!("db{db}:keys="))?;
    rest.split(',').next()?.parse().ok()
}

/// Escapes and truncates server text for display.
fn sanitized(text: &[u8]) -> Box<str> {
    sanitize(text).as_ref().into()
}

/// Appends a `TIME` command.
pub(crate) fn encode_time(out: &mut impl BufMut) {
    command(out, &[b"TIME"]);
}

/// Parses the reply to `TIME` as the time since the Unix epoch.
pub(crate) fn parse_time(reply: Reply<'_>) -> Option<Duration> {
    let mut parts = reply.children().map(|part| match part.kind() {
        ReplyKind::Bulk(digits) => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    });
    let secs = Duration::from_secs(parts.next()??);
    secs.checked_add(Duration::from_micros(parts.next()??))
}

/// Appends a `SET` that tests whether the user may write the unused `key`, without creating it.
pub(crate) fn encode_write_probe(out: &mut impl BufMut, key: &[u8]) {
    command(out, &[b"SET", key, b"", b"XX"]);
}

/// Appends a call that joins the wait queue of `key`. Returns `false` if the key cannot have one.
pub(crate) fn encode_join(
    out: &mut impl BufMut,
    key: &[u8],
    is_cluster_mode: bool,
    by: Invocation,
) -> bool {
    let queue_ttl = Duration::from_secs(5);
    let entry = Entry { sharing: Sharing::None, max_holders: 1, queue_ttl, label: "" };
    let call = Call { key, ticket: Ticket::new(1, 1, 1), operation: Operation::Join(entry, None) };
    let peer = Peer { by, is_cluster_mode, is_subscribed: false, run_id: "" };
    queue::queue_key(key, is_cluster_mode).map(|it| queue::encode(out, call, &it, peer)).is_some()
}

/// Appends commands that test the user's ACL permissions, one command per permission. Skips a
/// permission if it has no test command or does not apply to this server.
///
/// Returns the tested permissions, in the order in which the replies will arrive.
pub(crate) fn probe_permissions(
    out: &mut BytesMut,
    key: &[u8],
    prefix: &[u8],
    is_cluster_mode: bool,
    follows_redirects: bool,
) -> Vec<Permission> {
    // The counter's slot does not matter, because a server checks the ACL before it redirects.
    let counter = sibling_key(&[prefix, b"nobody"].concat(), b":fencing-counter");
    let counter = if is_cluster_mode && !prefix.contains(&b'}') { counter } else { None };
    let mut probed = Vec::new();
    for &permission in Permission::ALL {
        let args = match (permission, &counter) {
            (Permission::Asking, _) if !follows_redirects => continue,
            (Permission::CounterKeys, None) => continue,
            (Permission::CounterKeys, Some(counter)) => permission.probe(counter),
            _ => permission.probe(key),
        };
        if !args.is_empty() {
            command(out, &args);
            probed.push(permission);
        }
    }
    probed
}

/// Records the result of testing `permission` in the report `node`, including the ACL rule that is
/// missing, if any. `keys` is the ACL key pattern to report if access to the test key was denied.
pub(crate) fn record_probe(
    node: &mut NodeReport,
    permission: Permission,
    prefix: &[u8],
    keys: &str,
    result: &Result<(), NodeError>,
) {
    if matches!(permission, Permission::Eval | Permission::Evalsha) {
        node.scripts = Some(result.is_ok() || node.scripts == Some(true));
    }
    let Err(error @ NodeError::Auth(_)) = result else {
        return;
    };
    let rule = match (permission, ServerError::from_node_error(error)) {
        (Permission::CounterKeys, Some(ServerError::KeyDenied)) => {
            permission.rule_for(prefix).into()
        }
        // The server checks the database first, so that error reveals nothing about other rules.
        (Permission::CounterKeys, _) | (_, Some(ServerError::DatabaseDenied)) => return,
        (_, Some(ServerError::KeyDenied)) => keys.into(),
        _ => permission.rule_for(prefix).into(),
    };
    if !node.missing_rights.contains(&rule) {
        node.missing_rights.push(rule);
    }
}

/// Parses the reply to a command of which only the success matters.
pub(crate) fn parse_probe(reply: Reply<'_>) -> Result<(), NodeError> {
    match reply.kind() {
        ReplyKind::Error(text) | ReplyKind::BulkError(text) => {
            let text = strip_script_wrapper(text);
            Err(ServerError::classify(text).to_node_error(text))
        }
        _ => Ok(()),
    }
}
