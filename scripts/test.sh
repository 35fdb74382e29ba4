#!/usr/bin/env bash
# `make test`: runs every test that is not ignored once, with all features, rustfmt, and clippy
# on the library and the command.
#
#   scripts/test.sh [NEXTEST PROFILE]
#
# Uses cargo-nextest if it is installed, and the slower `cargo test` otherwise. Results are kept in
# target/test.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh
results=target/test
profile=${1:-default}
[ "$profile" != default ] || has_all_programs=false
packages=(--workspace --all-features)

# Runs the examples that have no tests of their own. Each fails if it does not show what it claims.
examples() {
    local source name programs status=0
    programs=$(cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
    for source in examples/*.rs; do
        grep -q '#\[test\]' "$source" && continue
        name=$(basename "$source" .rs)
        logged "$results/example-$name.log" "$programs/debug/examples/$name" || status=1
    done
    return $status
}

tests() {
    local examples documentation status=0
    examples &
    examples=$!
    if command -v cargo-nextest >/dev/null; then
        # nextest does not run doctests.
        logged "$results/doctests.log" cargo test "${packages[@]}" --doc &
        documentation=$!
        nextest "$results/tests.xml" "$profile" "${packages[@]}" || status=1
        wait "$documentation" || status=1
    else
        echo 'cargo-nextest is not installed, so the test programs run one after another'
        RUST_TEST_THREADS=${RUST_TEST_THREADS:-6} with_default_signals \
            cargo test "${packages[@]}" --no-fail-fast -- --show-output |
            tee "$results/tests.log" | grep -E '^(test result:|test .* FAILED$|thread .* panicked)' || status=1
        [ $status = 0 ] || echo "the full output is in $results/tests.log"
    fi
    wait "$examples" || status=1
    return $status
}

rm -rf "$results"
mkdir -p "$results"
# This test does not need quorlock to be compiled, so an outdated mutant stops the run at once.
step cargo test --quiet "${packages[@]}" --test mutants
report_failed_steps
step cargo test "${packages[@]}" --no-run
report_failed_steps
start_in_background "$results/clippy.log" \
    nice cargo clippy --target-dir "$lint_directory" "${packages[@]}" --lib --bins -- -D warnings
step tests
step cargo fmt --all --check
step wait_for_background
finish "$results"/*
