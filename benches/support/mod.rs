//! Code that the benchmarks share: baselines, statistics and report output.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.
#![allow(dead_code, unreachable_pub)] // Each benchmark uses a different subset.

pub mod arguments;
pub mod baseline;
pub mod contenders;
pub mod estimates;
pub mod pauses;
pub mod pipelined;
pub mod report;
pub mod samples;
pub mod usage;

/// Returns `true` if `--test` was passed. As in criterion, it only checks that the benchmark runs.
pub fn is_test() -> bool {
    std::env::args().any(|arg| arg == "--test")
}
