//! Nodes that fail over from one server to another: real ones under real sentinels, and sentinels that say what a test likes.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod addresses;
mod fleet;
mod forgotten;
mod held;
mod idle;
mod quarantine;
mod repair;
#[cfg(feature = "tls-ring")]
mod secured;
#[path = "../support/mod.rs"]
mod support;
mod switched;
mod told;
