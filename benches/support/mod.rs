//! Code that the benchmarks share: baselines, measurement loops, statistics and report output.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.
#![allow(dead_code, unreachable_pub)] // Each benchmark uses a different subset.

pub mod baseline;
pub mod contenders;
pub mod estimates;
pub mod pipelined;
pub mod plot;
pub mod report;
pub mod rounds;
pub mod samples;
#[cfg(feature = "tokio")]
pub mod task_baseline;
#[cfg(feature = "tls-ring")]
pub mod tls;
pub mod usage;

/// Returns the numeric command-line argument at `index`. If there is none, returns `default`, or
/// `smoke_test` when running with `--test`.
pub fn numeric_arg<T: std::str::FromStr>(index: usize, default: T, smoke_test: T) -> T {
    let given = std::env::args().filter_map(|arg| arg.parse().ok()).nth(index);
    given.unwrap_or_else(|| if is_test() { smoke_test } else { default })
}

/// Returns `true` if `--test` was passed. As in criterion, it only checks that the benchmark runs.
pub fn is_test() -> bool {
    std::env::args().any(|arg| arg == "--test")
}
