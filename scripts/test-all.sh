#!/usr/bin/env bash
# The checks that `make test-all` adds to `make test`. Results are kept in target/test-all.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh
results=target/test-all

# Scripts that predate shellcheck are not listed.
checked_scripts=(scripts/{bench-contention,bench-page,compat,install-check,results,test,test-all}.sh)

dependency_budget() {
    local crates
    crates=$(cargo tree --edges normal --prefix none | sort -u | grep -vc '^quorlock ')
    echo "$crates crates without features (at most 14)"
    [ "$crates" -le 14 ]
}

rm -rf "$results"
mkdir -p "$results"
step shellcheck --external-sources "${checked_scripts[@]}"
step dependency_budget
step nextest "$results/long.xml" long --workspace --all-features --run-ignored only
# The model checks search further in an optimized build.
step nextest "$results/models.xml" default --release --test fencing_model --test holders_model

each_feature=(--each-feature --exclude-all-features --exclude-features default)
step cargo hack clippy "${each_feature[@]}" -- -D warnings
# These repeat tests of `make test` with fewer features, so they are not counted.
step with_default_signals cargo nextest run
step cargo test --doc
step cargo hack nextest run "${each_feature[@]}" --lib
RUSTDOCFLAGS='-D warnings' step cargo doc --all-features --no-deps --document-private-items

step cargo clippy --all-features --benches -- -D warnings
step cargo build --all-features --benches
for package in benches/peers examples/service; do
    arguments=(--manifest-path "$package/Cargo.toml" --target-dir target/packages --all-targets)
    step cargo clippy "${arguments[@]}" -- -D warnings
    step cargo build "${arguments[@]}"
done
# libFuzzer needs a C++ compiler, and clippy does not link it.
CUSTOM_LIBFUZZER_PATH=/none/libnone.a \
    step cargo clippy --manifest-path fuzz/Cargo.toml --target-dir target/fuzz -- -D warnings
finish "$results"/*
