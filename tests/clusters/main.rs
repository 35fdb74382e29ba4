//! Nodes that are clusters: real ones, whose slots move and whose masters fail.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod failing;
mod locks;
mod looking;
mod moving;
mod operations;
mod plain;
mod quarantine;
#[cfg(feature = "tls-ring")]
mod secured;
#[path = "../support/mod.rs"]
mod support;
mod waiting;
