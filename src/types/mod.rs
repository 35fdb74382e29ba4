//! Words that every layer speaks, each with what is always true of it: a point in time (`time`), for how long a lock
//! is taken and may be relied on (`ttl`), how far clocks may differ (`drift`), who set a key (`token`), who came
//! later (`fencing`), what is locked (`resource`), what is in a key (`key_state`), what a node says of itself
//! (`node_report`), and what is counted (`stats`).
//!
//! No term knows what is done with it, nor what time it is.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod drift;
pub(crate) mod fencing;
pub(crate) mod key_state;
pub(crate) mod node_report;
#[cfg(feature = "serde")]
mod plain;
pub(crate) mod resource;
pub(crate) mod stats;
pub mod time;
pub mod token;
pub mod ttl;
