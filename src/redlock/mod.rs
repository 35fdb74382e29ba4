//! The algorithm, and nothing else: no clock, no socket, no thread, no lock, no global.
//!
//! It is told the time and fed bytes, and says what to write and when to wake it. That is what lets a
//! simulation drive it through any fault at any moment. [`engine`] is its face.
//!
//! Its items are `pub` for the tests, benchmarks and fuzz targets, which reach them through the hidden
//! `internal` module. They are no part of the crate's API.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]
#![allow(clippy::exhaustive_enums, clippy::exhaustive_structs, clippy::new_without_default)]

pub mod cluster;
pub(crate) mod connection;
pub mod engine;
pub mod lease;
pub mod request;
pub(crate) mod rules;
pub(crate) mod util;
pub(crate) mod wire;
