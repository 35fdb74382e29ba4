//! Real Redis Clusters used as nodes, including slot migration and failover.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod failover;
mod inspect;
mod locks;
mod migration;
mod operations;
mod plain;
mod quarantine;
#[path = "../support/mod.rs"]
mod support;
#[cfg(feature = "tls-ring")]
mod tls;
mod waiting;
