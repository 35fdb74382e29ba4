//! Server compatibility: versions, missing features, error replies and restarts.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod access;
mod emulated;
mod fencing;
mod handshake;
mod refusals;
mod restart;
mod rotation;
#[path = "../support/mod.rs"]
mod support;
mod survival;
mod versions;
mod wire;
