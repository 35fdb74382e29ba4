#!/usr/bin/env bash
# The part of `make release-check` that repeats CI in other configurations: it runs the tests with
# fewer features, and links the programs that CI only lints.
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/setup.sh tools cargo-tools valkey redis5
. scripts/results.sh

step with_default_signals cargo nextest run
step cargo test --doc
step cargo hack nextest run --each-feature --exclude-all-features --exclude-no-default-features \
    --exclude-features default --lib
step cargo build --all-features --benches
for package in benches/peers examples/service; do
    step cargo build --manifest-path "$package/Cargo.toml" --all-targets
done
step cargo test --manifest-path benches/peers/Cargo.toml --bins
report_failed_steps
