//! The in-memory server of simulated nodes, and parsers for what clients send to it and what its
//! scripts store.

pub mod batch;
pub mod call;
pub mod command;
pub mod flush_marker;
pub mod list;
pub mod queue;
pub mod server;

pub use quorlock::testing::memory::{
    pubsub,
    resp::{HELLO, NO_SCRIPT, invalidation},
    tracking,
};

/// Encodes `text` as a bulk string.
pub fn bulk(text: &str) -> Vec<u8> {
    quorlock::testing::memory::resp::bulk(text)
}
