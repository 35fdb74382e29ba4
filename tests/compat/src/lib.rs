//! Compatibility tests against earlier releases. Run them with `scripts/compat.sh`.
//!
//! Most tests make the same observations of a release and of the working tree, and require that
//! none is lost. Additions therefore pass. The tests cover:
//!
//! - The public API, auto traits and feature names. Types of other crates may appear only with
//!   their feature. A compatible signature change needs an entry in `api-exceptions.toml` and a
//!   compile test.
//! - The results of a `Locker`'s operations, for each lock kind and state, against the last two
//!   releases. A corrected wrong result needs an entry in `corrected-results.toml`.
//! - Flags, defaults, variables, exit codes, JSON fields, metric names, handles and config files.
//! - Exclusion, fencing order, the shared wait queue and the shard mapping between old and new
//!   clients, under the ACL rules that the old release documents.
//!
//! They do not cover human-readable output, tracing names, or failovers and slot migrations with
//! mixed versions.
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
