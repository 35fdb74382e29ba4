//! Fault tests. The name of each test starts with its fault's ID in `catalogue.txt`.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod access;
mod catalogue;
mod config;
mod crash;
mod load;
mod process;
mod replies;
mod reply_matching;
mod server;
#[path = "../support/mod.rs"]
mod support;
mod transport;
