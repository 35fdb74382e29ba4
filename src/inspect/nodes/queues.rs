//! Reads the wait queues of locks.
//!
//! The queues are read after the locks and with separate commands. An ACL or a proxy that rejects
//! those commands therefore hides only the waiters.

use std::time::{Duration, SystemTime};

use super::KEYS_PER_BATCH;
use crate::{
    error::NodeError,
    io::driver::blocking::BlockingConnection,
    redlock::{
        kind::slots::COUNT_MAX,
        wire::{
            node_query,
            notification::{self, RemainingTtl},
            queue::{QUEUE_SUFFIX, TAIL_SUFFIX, queue_key},
            queue_query::{self, StoredWaiter},
        },
    },
    types::Waiter,
};

/// The waiters for one lock on one node, or the error that prevented reading them.
pub(crate) type Queue = Result<Listing<Waiter>, NodeError>;

/// The readable part of a wait queue.
#[derive(Clone, Debug)]
pub(crate) struct Listing<T> {
    pub(crate) entries: Vec<T>,
    /// The reason why the entries in the queue's tail are missing, if they are.
    pub(crate) tail_error: Option<NodeError>,
}

impl<T> From<Vec<T>> for Listing<T> {
    fn from(entries: Vec<T>) -> Self {
        Self { entries, tail_error: None }
    }
}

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
    let mut queues = read_entries(connection, keys)?;
    for (key, queue) in keys.iter().zip(&mut queues) {
        if let Some(queue) = queue.as_mut().ok().filter(|it| !it.entries.is_empty()) {
            add_relayed(connection, key, queue)?;
        }
    }
    let has_waiters = queues.iter().flatten().any(|queue| !queue.entries.is_empty());
    let now = if has_waiters { server_time(connection)? } else { Duration::ZERO };
    let waiters = |queue: Listing<StoredWaiter>| Listing {
        entries: queue.entries.into_iter().map(|entry| entry.into_waiter(now)).collect(),
        tail_error: queue.tail_error,
    };
    Ok(queues.into_iter().map(|queue| queue.map(waiters)).collect())
}

/// If `key` is a slot, completes its `queue` with the waiters that have joined only the queue of a
/// later slot (`lua/queue/pool.lua`).
fn add_relayed(
    connection: &mut BlockingConnection,
    key: &[u8],
    queue: &mut Listing<StoredWaiter>,
) -> Result<(), NodeError> {
    let stem_and_slot = (0..COUNT_MAX)
        .find_map(|slot| key.strip_suffix(format!(":{slot}").as_bytes()).map(|stem| (stem, slot)));
    let has_siblings = key_on(connection, key).is_some_and(|name| name.ends_with(QUEUE_SUFFIX));
    if !has_siblings {
        return Ok(());
    }
    let Some((stem, slot)) = stem_and_slot else {
        return Ok(());
    };
    let later = slot + 1..COUNT_MAX;
    let keys: Vec<_> =
        later.clone().map(|it| [stem, format!(":{it}").as_bytes()].concat()).collect();
    let lines = read_entries(connection, &keys.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
    for (last, line) in later.zip(lines) {
        let entries = line.into_iter().flat_map(|line| line.entries);
        queue.entries.extend(entries.filter(|entry| entry.slots == Some(last + 1)));
    }
    queue_query::order(&mut queue.entries);
    Ok(())
}

/// Reads the entries that are stored in the wait queue of each lock in `keys`.
fn read_entries(
    connection: &mut BlockingConnection,
    keys: &[&[u8]],
) -> Result<Vec<Result<Listing<StoredWaiter>, NodeError>>, NodeError> {
    let mut queues = Vec::new();
    for keys in keys.chunks(KEYS_PER_BATCH) {
        let names: Vec<_> = keys.iter().map(|key| key_on(connection, key)).collect();
        connection
            .send(|out| names.iter().flatten().for_each(|name| queue_query::encode(out, name)))?;
        let first = queues.len();
        for name in &names {
            queues.push(match name {
                Some(_) => connection.reply(queue_query::parse)?.map(Listing::from),
                None => Ok(Vec::new().into()),
            });
        }
        let tails = names.iter().zip(&mut queues[first..]).filter_map(|(name, queue)| {
            let queue = queue.as_mut().ok().filter(|it| !it.entries.is_empty())?;
            Some(([name.as_deref()?, TAIL_SUFFIX].concat(), queue))
        });
        add_tails(connection, tails.collect())?;
    }
    Ok(queues)
}

/// The entries of one tail, or the error that prevented reading them.
type Entries = Result<Vec<StoredWaiter>, NodeError>;

/// Completes each of `queues` with the entries in its tail, whose key is given.
fn add_tails(
    connection: &mut BlockingConnection,
    queues: Vec<(Vec<u8>, &mut Listing<StoredWaiter>)>,
) -> Result<(), NodeError> {
    // Few queues have a tail, and only reading one needs a further permission.
    connection
        .send(|out| queues.iter().for_each(|(key, _)| notification::encode_pttl(out, key)))?;
    let mut long = Vec::new();
    for queue in queues {
        if let RemainingTtl::ExpiresIn(_) = connection.reply(notification::parse_pttl)?? {
            long.push(queue);
        }
    }
    for (key, queue) in long {
        match read_tail(connection, &key)? {
            Ok(tail) => queue.entries.extend(tail),
            Err(error) => queue.tail_error = Some(error),
        }
        queue_query::order(&mut queue.entries);
    }
    Ok(())
}

fn read_tail(connection: &mut BlockingConnection, key: &[u8]) -> Result<Entries, NodeError> {
    let mut entries = Vec::new();
    loop {
        connection.send(|out| queue_query::encode_tail(out, key, entries.last()))?;
        match connection.reply(queue_query::parse_tail)? {
            Ok(page) if !page.is_empty() => entries.extend(page),
            last => return Ok(last.map(|_| entries)),
        }
    }
}

/// Returns the server's time since the Unix epoch, or the local time if the server rejects `TIME`.
pub(super) fn server_time(connection: &mut BlockingConnection) -> Result<Duration, NodeError> {
    connection.send(node_query::encode_time)?;
    let local = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Ok(connection.reply(node_query::parse_time)?.unwrap_or_else(local))
}
