//! One node as it is spoken to: bytes out, bytes in, and what they mean.
//!
//! Owns RESP (`resp`), the commands of a lock and their scripts, the handshake that makes a connection usable, the
//! session that credits each reply to what it answers, the notifications that a server sends unasked, the look at a key
//! that touches nothing, what else is asked of a node that fails over, and the only table of servers' errors. Knows no socket,
//! and no lock beyond one command.

pub mod acl;
pub mod ballot;
pub(crate) mod cluster;
pub mod command;
pub mod compare_commands;
pub mod contention_marker;
pub mod failover;
pub mod handshake;
pub mod kind;
pub mod notification;
mod queries;
pub mod resp;
pub mod script;
pub mod server_error;
pub(crate) mod verb;

pub(crate) use self::queries::{key_query, key_search, node_query};
