//! Nodes that fail over, with real and with scripted sentinels.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod addresses;
mod distant;
mod fake_sentinels;
mod fleet;
mod held;
mod idle;
mod quarantine;
mod repair;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "tls-ring")]
mod tls;
mod under_load;
mod unreplicated;
