//! Compatibility tests against earlier releases. Run them with `scripts/compat.sh`.
//!
//! Most tests make the same observations of a release and of the working tree, and require that
//! none is lost. Additions therefore pass.
#![cfg(test)]

mod api;
mod config;
mod environment;
mod exit_codes;
mod flags;
mod handles;
mod json;
mod keys;
mod locks;
mod metrics;
mod queue;
mod results;
mod sharding;
#[path = "../../support/stalls.rs"]
mod stalls;
mod support;
mod version;
mod waiting;
