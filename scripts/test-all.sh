#!/usr/bin/env bash
# The checks that `make test-all` adds to `make test`. Results are kept in target/test-all.
#
#   scripts/test-all.sh [COMMAND]...
#
# COMMAND is a further check that mostly waits. It runs beside the optimized build.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh
results=target/test-all
long=(long --workspace --all-features --run-ignored only)
optimized=(--config .cargo/optimized.toml --test counts --test offline)
alone='test(/(^|::)long_alone_/)'

rm -rf "$results"
mkdir -p "$results"
# The compilers get only the CPU time that the tests leave, so that no test misses a deadline. The
# linters rank above the build, because they can use only one core.
start_in_background "$results/lint.log" nice -n 12 scripts/lint.sh
step nextest "$results/long.xml" "${long[@]}" -E "not $alone"
[ $# = 0 ] || start_in_background "$results/command.log" "$@"
step nice -n 19 cargo test "${optimized[@]}" --no-run
step nextest "$results/computing.xml" computing "${optimized[@]}"
step nextest "$results/optimized.xml" optimized "${optimized[@]}" --run-ignored all
step wait_for_background
step nextest "$results/alone.xml" "${long[@]}" -E "$alone"
# These flags reuse the libraries that `make test` has built.
step cargo test --workspace --all-features --bench load -- --test
# This fails if a unit test that starts a server is missing from the target's list.
step make test-quick PROGRAMS=--lib
finish "$results"/*.xml
