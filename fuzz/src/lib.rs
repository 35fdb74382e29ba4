//! The checks behind the fuzz targets. Each target has a module with a `check` function that panics
//! if an invariant is violated; the other modules are shared helpers and oracles.
//!
//! libFuzzer calls the checks through `fuzz_targets/`. `tests/offline/corpus.rs` includes this
//! file and replays the saved corpus.

pub mod ballot;
pub mod bytes;
#[cfg(feature = "tls")]
pub mod certificate;
pub mod cluster;
pub mod decode;
pub mod duration;
pub mod engine;
pub mod fencing;
pub mod ledger;
pub mod lock_kinds;
pub mod nodes;
pub mod notices;
pub mod queue;
pub mod round_trip;
pub mod sentinel;
pub mod session;
#[cfg(unix)] // It serves a Unix socket.
pub mod status;
pub mod url;
pub mod wire;

pub use test_support::model;
