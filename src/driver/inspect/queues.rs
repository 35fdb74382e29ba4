//! Reads the wait queues of locks.
//!
//! The queues are read after the locks and with separate commands. An ACL or a proxy that rejects
//! those commands therefore hides only the waiters.

use std::time::{Duration, SystemTime};

use super::{KEYS_PER_BATCH, blocking::BlockingConnection};
use crate::{
    error::NodeError,
    redlock::wire::{node_query, queue::queue_key, queue_query},
    types::Waiter,
};

/// The waiters for one lock on one node, or the error that prevented reading them.
pub(crate) type Queue = Result<Vec<Waiter>, NodeError>;

/// Returns the key of the wait queue for the lock `key` on this server, or `None` if the lock
/// cannot have a queue.
pub(super) fn key_on(connection: &BlockingConnection, key: &[u8]) -> Option<Box<[u8]>> {
    let is_cluster_mode = connection.is_cluster_mode();
    queue_key(key, is_cluster_mode).map(|queue| queue.as_slice().into())
}

/// Reads the wait queue of each lock in `keys`. After an error, the connection is unusable.
pub(super) fn read(
    connection: &mut BlockingConnection,
    keys: &[&[u8]],
) -> Result<Vec<Queue>, NodeError> {
    let mut queues = Vec::new();
    for keys in keys.chunks(KEYS_PER_BATCH) {
        let names: Vec<_> = keys.iter().map(|key| key_on(connection, key)).collect();
        connection
            .send(|out| names.iter().flatten().for_each(|name| queue_query::encode(out, name)))?;
        for name in names {
            queues.push(match name {
                Some(_) => connection.reply(queue_query::parse)?,
                None => Ok(Vec::new()),
            });
        }
    }
    let has_waiters = queues.iter().flatten().any(|entries| !entries.is_empty());
    let now = if has_waiters { server_time(connection)? } else { Duration::ZERO };
    let waiters = |entries: Vec<queue_query::Entry>| {
        entries.into_iter().map(|entry| entry.into_waiter(now)).collect()
    };
    Ok(queues.into_iter().map(|queue| queue.map(waiters)).collect())
}

/// Returns the server's time since the Unix epoch, or the local time if the server rejects `TIME`.
fn server_time(connection: &mut BlockingConnection) -> Result<Duration, NodeError> {
    connection.send(node_query::encode_time)?;
    let local = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Ok(connection.reply(node_query::parse_time)?.unwrap_or_else(local))
}
