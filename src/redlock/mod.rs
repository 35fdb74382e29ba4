//! The Redlock protocol as a state machine without I/O.
//!
//! Nothing here uses a clock, socket, thread, mutex or global. The caller passes in the time and
//! the received bytes, and polls for bytes to write and for the next timeout. A simulator can
//! therefore inject any fault at any moment. [`engine`] is the entry point.
//!
//! Items are `pub` so that the `internals` feature can export them to tests, benchmarks and fuzz
//! targets. They are not part of the crate's API.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs, clippy::new_without_default)]

pub mod cluster;
pub(crate) mod connection;
pub mod engine;
mod keys;
pub mod kind;
pub mod lease;
mod quarantines;
pub mod quorum;
pub mod request;
pub(crate) mod rules;
mod settings;
pub(crate) mod util;
mod wait;
pub(crate) mod wire;
