//! An in-memory Redis server that runs the crate's Lua scripts.
//!
//! It has no clock and no connections. `testing::Cluster` and the crate's simulations supply the
//! time, and keep the state of each connection.
#![cfg_attr(feature = "internals", expect(clippy::exhaustive_enums, reason = "not a public API"))]

mod commands;
mod lua;
pub mod pubsub;
pub mod resp;
mod store;
pub mod tracking;

use std::{collections::BTreeSet, time::Duration};

pub(super) use self::commands::NO_MEMORY;
pub use self::store::{Hash, Keys};
use self::{pubsub::PubSub, resp::Reply};
use crate::{
    redlock::kind::script::{PROBE, Script, probe_digest},
    types::Time,
};

/// The state of one simulated server.
#[derive(Clone, Debug, Default)]
pub struct Server {
    /// The strings. Expired keys may remain in this map and the next two.
    pub keys: Keys<Vec<u8>>,
    pub hashes: Keys<Hash>,
    /// The sorted sets, whose members all have the score 0.
    pub sets: Keys<BTreeSet<Vec<u8>>>,
    /// The keys that the latest command has written, which a server reports to tracking clients.
    pub written: Vec<Vec<u8>>,
    pub pubsub: PubSub,
    /// The reply to `INFO`.
    pub info: String,
    /// The time since the Unix epoch at `Time` zero.
    pub epoch: Duration,
    /// Whether the memory is full. A command that may need more then fails, unless its script has
    /// already called one that may write.
    pub is_full: bool,
    /// Whether the server is a replica, which refuses every command that may write.
    pub is_read_only: bool,
    /// Whether the running script has called a command that may write.
    is_dirty: bool,
}

impl Server {
    /// Creates an empty server that has been up for long.
    pub fn new(run_id: &str, epoch: Duration) -> Self {
        let info = format!("# Server\r\nrun_id:{run_id}\r\nuptime_in_seconds:1000000\r\n");
        Self { info, epoch, ..Self::default() }
    }

    /// Executes a client's command, and returns the reply in RESP3. Every script counts as loaded.
    pub fn execute(&mut self, now: Time, words: &[&[u8]]) -> Vec<u8> {
        self.written.clear();
        self.is_dirty = false;
        let reply = match words {
            [b"HELLO", b"3", ..] => return resp::HELLO.into(),
            [b"AUTH" | b"SELECT", ..] | [b"CLIENT", b"SETNAME" | b"SETINFO", ..] => Reply::Ok,
            [b"CLIENT", b"GETREDIR"] => Reply::Integer(-1),
            [b"SCRIPT", b"LOAD", _] => Reply::Bulk(b"digest".into()),
            _ if let Some(call) = ScriptCall::parse(words) => lua::run(self, now, &call),
            [b"EVALSHA", ..] => return resp::NO_SCRIPT.into(),
            _ => self.run(now, words),
        };
        reply.encode()
    }
}

/// A call of a script by `EVAL` or `EVALSHA`.
#[derive(Clone, Copy, Debug)]
pub struct ScriptCall<'a> {
    /// The script, unless it is one of those that are sent in full.
    pub script: Option<Script>,
    source: &'a [u8],
    pub keys: &'a [&'a [u8]],
    pub args: &'a [&'a [u8]],
}

impl<'a> ScriptCall<'a> {
    /// Parses a command. Returns `None` if it is no script call, or has an unknown digest.
    pub fn parse(words: &'a [&'a [u8]]) -> Option<Self> {
        let [name @ (b"EVAL" | b"EVALSHA"), body, count, rest @ ..] = words else { return None };
        let (keys, args) = rest.split_at_checked(resp::parse(count)?)?;
        let script = Script::named(body);
        let source = match script {
            Some(script) => script.source().as_bytes(),
            None if *name == b"EVAL" => body,
            None if *body == probe_digest() => PROBE.as_bytes(),
            None => return None,
        };
        Some(Self { script, source, keys, args })
    }
}
