#!/usr/bin/env bash
# The checks that `make test-all` adds to `make test`. Results are kept in target/test-all.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh
results=target/test-all
long=(long --workspace --all-features --run-ignored only)
alone='test(/(^|::)long_alone_/)'

rm -rf "$results"
mkdir -p "$results"
step nextest "$results/long.xml" "${long[@]}" -E "not $alone"
# The remaining tests mostly compute, so the linters cannot make them miss a deadline.
start_in_background "$results/lint.log" scripts/lint.sh
step nextest "$results/optimized.xml" optimized --config .cargo/optimized.toml \
    --lib --test counts --test offline --run-ignored all
step wait_for_background
step nextest "$results/alone.xml" "${long[@]}" -E "$alone"
# These flags reuse the libraries that `make test` has built.
step cargo test --workspace --all-features --bench load -- --test
finish "$results"/*.xml
