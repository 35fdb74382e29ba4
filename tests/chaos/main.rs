//! Tests that inject random faults through proxies and check invariants.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod caller;
mod counters;
mod local;
mod proxy;
mod shared;
#[path = "../support/mod.rs"]
mod support;
