//! Which locks there are: looked for among all keys of every node, for so long and up to so many.

use std::{
    collections::BTreeSet,
    io,
    time::{Duration, Instant},
};

use super::{
    GRACE, at_once,
    blocking::{BlockingConnection, basic_handshake},
    masters::{Master, each, masters},
};
use crate::{
    config::Config,
    error::NodeError,
    redlock::wire::{
        key_search::{self, Page},
        server_error::ServerError,
    },
};

/// The keys on one node, and why there may be others, if so.
pub(crate) type Found = (BTreeSet<Box<[u8]>>, Option<NodeError>);

/// Searches every node for keys with this prefix that hold a lock. What was found is in the nodes' order.
pub(crate) fn search(config: &Config, prefix: &[u8]) -> Vec<Found> {
    let prefix: Box<[u8]> = prefix.into();
    let patience = config.connect_timeout() + TIME_MAX + GRACE;
    let found = at_once(config, patience, move |config, node| {
        let deadline = Instant::now() + config.connect_timeout_of(node);
        let found = each(&masters(config, node, deadline)?, |master| {
            let mut found = Found::default();
            if let Err(error) = search_master(config, master, deadline, &prefix, &mut found) {
                found.1 = Some(error);
            }
            found
        });
        Ok(found.into_iter().fold((BTreeSet::new(), None), |(mut all, first), (keys, error)| {
            all.extend(keys);
            (all, first.or(error))
        }))
    });
    found
        .into_iter()
        .map(|found| found.unwrap_or_else(|error| (BTreeSet::new(), Some(error))))
        .collect()
}

fn search_master(
    config: &Config,
    master: &Master<'_>,
    deadline: Instant,
    prefix: &[u8],
    found: &mut Found,
) -> Result<(), NodeError> {
    let node = &*master.node;
    let greeting = master.greeting(basic_handshake(node, config)?);
    let mut connection = BlockingConnection::open(node, greeting, deadline)?;
    connection.set_deadline(Instant::now() + TIME_MAX);
    let mut cursor = Some(Box::from(key_search::START));
    while let Some(page) = cursor {
        if found.0.len() >= LOCKS_MAX {
            return Err(cut(format!("not searched to the end: it has {LOCKS_MAX} locks and more")));
        }
        cursor =
            search_page(&mut connection, &page, prefix, found).map_err(|error| match error {
                NodeError::Timeout => cut(format!("not searched to the end in {TIME_MAX:?}")),
                error => error,
            })?;
    }
    Ok(())
}

/// Adds the locks of one page, and says where the next one begins, if there is one.
fn search_page(
    connection: &mut BlockingConnection,
    cursor: &[u8],
    prefix: &[u8],
    (found, why_not_all): &mut Found,
) -> Result<Option<Box<[u8]>>, NodeError> {
    connection.send(|out| key_search::ask_names(out, cursor, prefix))?;
    let Page { names, next } = connection.reply(key_search::page)??;
    connection.send(|out| names.iter().for_each(|name| key_search::ask_start(out, name)))?;
    for name in names {
        match connection.reply(key_search::is_lock)? {
            Ok(true) => drop(found.insert(name)),
            Ok(false) => {}
            Err(error) if ServerError::told(&error) == Some(ServerError::Moved) => {
                *why_not_all = Some(cut("keys were moved while it was searched".into()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(next)
}

fn cut(why: String) -> NodeError {
    io::Error::other(why).into()
}

/// More than anybody reads.
const LOCKS_MAX: usize = 10_000;

/// Enough for some millions of keys in a server nearby.
const TIME_MAX: Duration = Duration::from_secs(5);
