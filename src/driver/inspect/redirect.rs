//! Reads a key that a cluster master has redirected to another server.

use std::time::Instant;

use super::{
    blocking::{BlockingConnection, basic_handshake},
    masters::Master,
};
use crate::{
    config::{Address, Config},
    driver::clusters::endpoint,
    error::{NodeError, ProtocolError},
    redlock::wire::{
        cluster::endpoint::{Endpoint, Redirection},
        key_query,
        resp::encode::command,
    },
    types::key_state::KeyState,
};

/// Reads `key` from the server named in `error`, or returns `error` if it is not a redirection.
pub(super) fn follow(
    config: &Config,
    (master, masters): (&Master<'_>, &[Master<'_>]),
    key: &[u8],
    error: NodeError,
    deadline: Instant,
) -> Result<KeyState, NodeError> {
    let Some((by, Redirection::Ask(mut to) | Redirection::Moved(mut to))) = read(master, &error)
    else {
        return Err(error);
    };
    let known: Vec<_> = masters.iter().filter_map(|it| endpoint(it.node.address())).collect();
    to.resolve(&by, known.iter())?;
    let address = Address::told(&to.host, to.port).ok_or(ProtocolError::UnexpectedReply)?;
    let node = master.node.led_by(address);
    let handshake = basic_handshake(&node, config)?.within(&[]);
    let mut connection = BlockingConnection::open(&node, handshake, deadline)?;
    connection.send(|out| {
        for name in [&b"GET"[..], b"PTTL"] {
            command(out, &[b"ASKING"]);
            command(out, &[name, key]);
        }
    })?;
    connection.reply(|_| ())?;
    let value = connection.reply(key_query::value)??;
    connection.reply(|_| ())?;
    Ok(key_query::state(value, connection.reply(key_query::pttl)??))
}

/// Parses a cluster master's error as a redirection, and returns it with the master's endpoint.
pub(super) fn read(master: &Master<'_>, error: &NodeError) -> Option<(Endpoint, Redirection)> {
    let NodeError::Server(text) = error else {
        return None;
    };
    let by = endpoint(master.node.address()).filter(|_| master.is_in_cluster())?;
    Redirection::read(text.as_bytes(), &by).map(|redirection| (by, redirection))
}
