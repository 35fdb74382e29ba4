//! Lists the locks on every node by scanning its keys, within a time limit and a count limit.

use std::{
    collections::BTreeSet,
    io,
    time::{Duration, Instant},
};

use super::{
    GRACE,
    blocking::{BlockingConnection, basic_handshake},
    masters::{Master, is_redirect, masters, on_each_master},
    on_each_node,
};
use crate::{
    config::Config,
    error::NodeError,
    redlock::wire::key_search::{self, Page},
};

/// The lock keys that a scan found on one node.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) keys: BTreeSet<Box<[u8]>>,
    /// The error that left `keys` incomplete, if any.
    pub(crate) error: Option<NodeError>,
}

/// Scans every node for keys that start with `prefix` and hold a lock. The results are in node
/// order. A result is incomplete if it has an error, for example because the scan reached its time
/// or count limit.
pub(crate) fn search(config: &Config, prefix: &[u8]) -> Vec<Found> {
    let prefix: Box<[u8]> = prefix.into();
    let timeout = config.connect_timeout() + TIME_MAX + GRACE;
    let found = on_each_node(config, timeout, move |config, node| {
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let found = on_each_master(&masters(config, node, deadline)?, |master| {
            let mut found = Found::default();
            if let Err(error) = search_master(config, master, deadline, &prefix, &mut found) {
                found.error = Some(error);
            }
            found
        });
        let error = found.iter().find_map(|found| found.error.clone());
        Ok(Found { keys: found.into_iter().flat_map(|found| found.keys).collect(), error })
    });
    let failed = |error| Found { keys: BTreeSet::new(), error: Some(error) };
    found.into_iter().map(|found| found.unwrap_or_else(failed)).collect()
}

/// Scans one master and adds its lock keys to `found`.
fn search_master(
    config: &Config,
    master: &Master<'_>,
    deadline: Instant,
    prefix: &[u8],
    found: &mut Found,
) -> Result<(), NodeError> {
    let node = &*master.node;
    let handshake = master.adapt_handshake(basic_handshake(node, config)?);
    let mut connection = BlockingConnection::open(node, handshake, deadline)?;
    connection.set_deadline(Instant::now() + TIME_MAX);
    let mut cursor = Some(Box::from(key_search::START));
    while let Some(page) = cursor {
        if found.keys.len() >= LOCKS_MAX {
            return Err(incomplete(format!(
                "the scan is incomplete: it stopped at {LOCKS_MAX} locks"
            )));
        }
        cursor =
            search_page(&mut connection, &page, prefix, found).map_err(|error| match error {
                NodeError::Timeout => {
                    incomplete(format!("the scan is incomplete: it stopped after {TIME_MAX:?}"))
                }
                error => error,
            })?;
    }
    Ok(())
}

/// Adds the lock keys of one `SCAN` page to the results. Returns the next cursor, or `None` after
/// the last page.
fn search_page(
    connection: &mut BlockingConnection,
    cursor: &[u8],
    prefix: &[u8],
    found: &mut Found,
) -> Result<Option<Box<[u8]>>, NodeError> {
    connection.send(|out| key_search::encode_scan(out, cursor, prefix))?;
    let Page { names, next } = connection.reply(key_search::parse_page)??;
    connection.send(|out| names.iter().for_each(|name| key_search::encode_peek(out, name)))?;
    for name in names {
        match connection.reply(key_search::is_lock)? {
            Ok(true) => drop(found.keys.insert(name)),
            Ok(false) => {}
            Err(error) if is_redirect(&error) => {
                found.error =
                    Some(incomplete("the scan is incomplete: keys migrated during it".into()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(next)
}

/// Returns the error for a search that could not cover all keys.
fn incomplete(reason: String) -> NodeError {
    io::Error::other(reason).into()
}

/// The number of locks at which the scan of one master stops. It is checked between `SCAN` pages,
/// so the result can have more.
const LOCKS_MAX: usize = 10_000;

/// The time limit for scanning one master, enough for a few million keys on a nearby server.
const TIME_MAX: Duration = Duration::from_secs(5);
