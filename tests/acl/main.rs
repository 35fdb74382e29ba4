//! ACL permissions on real servers: a lock works, or is refused before it is granted.
#![allow(clippy::unwrap_used)] // test code, outside of test functions

mod cluster;
mod node;
mod plain;
mod sentinel;
#[path = "../support/mod.rs"]
mod support;
