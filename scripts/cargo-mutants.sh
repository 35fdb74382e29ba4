#!/usr/bin/env bash
# Changes code by rote, where .cargo/mutants.toml says, and fails if no test notices. The unit tests build fast and notice
# most of it: only what they have missed is asked of the simulation too.
#
#   scripts/cargo-mutants.sh [-F REGEX …]    only what is called so: its name begins with its file's
set -euo pipefail
cd "$(dirname "$0")/.."

# Not the one of other builds: cargo would take what is built here for theirs.
export CARGO_TARGET_DIR=$PWD/target/cargo-mutants
missed=target/mutants.out/missed.txt

mutants() {
    # Some were missed (2), or ran for too long (3), which is a way of being noticed.
    cargo mutants --output target "$@" || [[ $? = [23] ]]
}

command -v cargo-mutants >/dev/null || cargo install --locked cargo-mutants
mutants "$@" --cargo-arg=--lib
[ ! -s "$missed" ] || mutants "$@" --iterate --cargo-arg=--test=offline -- -- --ignored fixed_seeds
[ ! -s "$missed" ]
