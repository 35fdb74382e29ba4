//! Compatibility tests. Run them with `scripts/compat.sh`. They have three jobs:
//!
//! 1. The last release's API, results, flags, defaults, variables, exit codes, JSON fields and
//!    metrics still work. Most tests make the same observations of the release and of the working
//!    tree, and require that none is lost, unless `changes.toml` lists it. Additions pass.
//! 2. Clients of both versions exclude each other and share the wait queue, under the ACL rules
//!    that the release documents. These tests are in `handles`, `locks` and `queue`.
//! 3. Lasting data of every format opens whole. These tests are in `fixtures`.
//!
//! They do not cover human-readable output, tracing names, or failovers and slot migrations with
//! mixed versions.
#![cfg(test)]

mod api;
mod config;
mod environment;
mod exit_codes;
mod fixtures;
mod flags;
mod handles;
mod json;
mod locks;
mod metrics;
mod queue;
mod results;
#[path = "../../support/stalls.rs"]
mod stalls;
mod support;
mod version;
