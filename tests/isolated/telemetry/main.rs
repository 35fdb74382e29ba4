//! Traces and metrics.
//!
//! All tests share one global subscriber and the global recorders, so each test finds its own entries by
//! resource name or node address.
#![allow(clippy::unwrap_used)] // helpers are test code too

mod alerts;
mod collector;
mod nodes;
mod prometheus;
mod traces;
