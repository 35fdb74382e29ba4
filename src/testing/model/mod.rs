//! An in-memory model of the Redis commands and Lua scripts that locks use.
//!
//! All simulated nodes build on it: `testing::Cluster`, the engine tests, the simulator, the fuzzer
//! and the fencing model checker. `tests/servers/scripts` verifies that the modelled scripts behave
//! like the real ones on real servers.
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs)] // not a public API

pub mod batch;
pub mod call;
pub mod command;
pub mod flush_marker;
pub mod list;
mod lost;
pub mod pubsub;
pub mod queue;
pub mod scripts;
pub mod server;
pub mod stamps;
pub mod tracking;

/// Encodes `text` as a RESP bulk string.
pub fn bulk(text: &str) -> Vec<u8> {
    format!("${}\r\n{text}\r\n", text.len()).into()
}

/// Encodes `value` as a RESP integer.
fn number(value: i64) -> Vec<u8> {
    format!(":{value}\r\n").into()
}

/// Converts a script's numeric argument to `i64`, the type in which fencing counters are stored.
fn signed(count: u64) -> i64 {
    i64::try_from(count).expect("a count should fit in i64")
}

/// Encodes the invalidation message that a connection with `CLIENT TRACKING` receives when `key`
/// changes.
pub fn invalidation(key: &[u8]) -> Vec<u8> {
    let head = format!(">2\r\n$10\r\ninvalidate\r\n*1\r\n${}\r\n", key.len());
    [head.as_bytes(), key, b"\r\n"].concat()
}

/// The reply to `HELLO 3`.
pub const HELLO: &[u8] = b"%1\r\n$5\r\nproto\r\n:3\r\n";

/// The reply to `EVALSHA` for a script that is not loaded.
#[cfg(feature = "internals")]
pub const NO_SCRIPT: &[u8] = b"-NOSCRIPT No matching script.\r\n";
