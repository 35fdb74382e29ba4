//! Locks over TLS, on real servers with generated certificates.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions

mod certificates;
mod failures;
mod faults;
mod locks;
mod mock;
mod openssl;
mod pins;
mod renewal;
#[path = "../support/mod.rs"]
mod support;
