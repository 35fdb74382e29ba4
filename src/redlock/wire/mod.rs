//! The wire protocol: encodes commands and parses replies, without sockets or lock state.
//!
//! It covers RESP, lock commands, the handshake, invalidation notifications, read-only queries,
//! Sentinel and cluster messages, and the one table that classifies server errors.

pub mod acl;
pub mod ballot;
pub mod batch;
pub(crate) mod clock;
pub(crate) mod cluster;
pub mod command;
pub mod compare_commands;
pub mod failover;
pub(crate) mod first_write;
pub mod flush_marker;
pub(crate) mod force_record;
pub mod handshake;
pub(crate) mod hold_record;
pub(crate) mod memory;
pub mod notification;
pub mod occupants;
mod queries;
pub mod queue;
pub(crate) mod reserved;
pub mod resp;
pub mod server_error;
pub mod snapshot;
pub mod uptime;

pub use self::queries::key_query::KeyStart;
pub(crate) use self::queries::{
    atomicity_query, key_query, key_search, node_query, pubsub_query, queue_query,
};
