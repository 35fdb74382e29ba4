//! Estimates how much of a server's memory its fencing counters use.

use std::time::Instant;

use super::masters::Master;
use crate::{
    config::Config,
    io::driver::blocking::{BlockingConnection, basic_handshake},
    redlock::{
        kind::COUNTER_SUFFIX,
        wire::{key_search, node_query},
    },
    types::node_report::Counters,
};

/// Extrapolates from one page of `SCAN`, whose order is unrelated to the keys' names. Counters under
/// any key prefix count. Returns `None` if the server withholds an answer.
pub(super) fn estimate(
    config: &Config,
    master: &Master<'_>,
    deadline: Instant,
) -> Option<Counters> {
    let node = &*master.node;
    // A proxy may disconnect at `SCAN`, which must not affect the other tests.
    let handshake = master.adapt_handshake(basic_handshake(node, config).ok()?);
    let mut connection = BlockingConnection::open(node, handshake, deadline).ok()?;
    connection.expect_large_replies();
    connection.send(node_query::encode_key_count).ok()?;
    let keys = connection.reply(|reply| node_query::parse_key_count(reply, node.db)).ok()??;
    connection.send(|out| key_search::encode_scan(out, key_search::START, b"")).ok()?;
    let sample = connection.reply(key_search::parse_page).ok()?.ok()?.names;
    let counters = || sample.iter().filter(|name| name.ends_with(COUNTER_SUFFIX));
    let scale = |amount: usize| {
        keys.checked_mul(amount.try_into().ok()?)?.checked_div(sample.len().try_into().ok()?)
    };
    let bytes = counters().map(|name| name.len() + COUNTER_BYTES).sum();
    Some(Counters { count: scale(counters().count())?, bytes: scale(bytes)? })
}

/// The approximate size of a counter without its name: a small hash, and its entries in the
/// server's tables of keys and expiry times.
const COUNTER_BYTES: usize = 180;
