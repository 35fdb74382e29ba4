//! Lists the locks on every node by scanning its keys, within a time limit and a count limit.

use std::{
    collections::BTreeSet,
    io,
    time::{Duration, Instant},
};

use super::{
    GRACE,
    masters::{Master, is_redirect, masters, on_each_master},
    on_each_node,
};
use crate::{
    config::Config,
    error::NodeError,
    io::driver::blocking::{BlockingConnection, basic_handshake},
    redlock::{
        kind::COUNTER_SUFFIX,
        wire::key_search::{self, Page},
    },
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
    connection.expect_large_replies();
    let end = Instant::now() + TIME_MAX;
    connection.send(|out| key_search::encode_scan(out, key_search::START, prefix))?;
    loop {
        let page_end = Instant::now() + PAGE_TIME_MAX;
        connection.set_deadline(page_end.min(end));
        match search_page(&mut connection, prefix, found) {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(NodeError::Timeout) => {
                let limit = if page_end < end { PAGE_TIME_MAX } else { TIME_MAX };
                return Err(incomplete(&format!("it stopped after {limit:?}")));
            }
            Err(error) => return Err(error),
        }
    }
}

/// Reads the reply to a `SCAN`, and adds its lock keys to `found`. Requests the next page in the same
/// round trip, or returns `false` if there is none.
fn search_page(
    connection: &mut BlockingConnection,
    prefix: &[u8],
    found: &mut Found,
) -> Result<bool, NodeError> {
    let Page { mut names, next } = connection.reply(key_search::parse_page)??;
    // The suffix is reserved, so these keys need not be read.
    names.retain(|name| !name.ends_with(COUNTER_SUFFIX));
    connection.send(|out| {
        names.iter().for_each(|name| key_search::encode_peek(out, name));
        next.iter().for_each(|cursor| key_search::encode_scan(out, cursor, prefix));
    })?;
    for name in names {
        match connection.reply(key_search::is_lock)? {
            Ok(true) if found.keys.len() >= LOCKS_MAX && next.is_some() => {
                return Err(incomplete(&format!("it stopped at {LOCKS_MAX} locks")));
            }
            Ok(true) => drop(found.keys.insert(name)),
            Ok(false) => {}
            Err(error) if is_redirect(&error) => {
                found.error = Some(incomplete("keys migrated during it"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(next.is_some())
}

/// Returns the error for a search that could not cover all keys.
fn incomplete(reason: &str) -> NodeError {
    io::Error::other(format!("the scan is incomplete: {reason}")).into()
}

/// The number of locks at which the scan of one master stops, unless it is on its last page.
const LOCKS_MAX: usize = 10_000;

/// The time limit for scanning one master, enough for a million keys on a server 40 ms away.
const TIME_MAX: Duration = Duration::from_secs(30);

/// The time limit for one page, so that a silent server does not use up [`TIME_MAX`].
const PAGE_TIME_MAX: Duration = Duration::from_secs(5);
