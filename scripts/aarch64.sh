#!/usr/bin/env bash
# Runs the README's example and the offline tests for aarch64 Linux under qemu-user.
#
# `make release-check` provides the Rust compiler and its standard library for that target.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
scripts/setup.sh
server=${QUORLOCK_SERVER:-$(cat .tools/server)}
work=$(mktemp -d)
server_pid=
trap '[ -z "$server_pid" ] || { kill "$server_pid" && wait; }; rm -rf "$work"' EXIT

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/release-check}/aarch64
export CARGO_BUILD_TARGET=aarch64-unknown-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER='qemu-aarch64 -L /usr/aarch64-linux-gnu'

"$server" --port 0 --unixsocket "$work/socket" --dir "$work" --save '' --logfile log &
server_pid=$!

scripts/readme-example.sh "unix:$work/socket"
cargo test --quiet --config .cargo/optimized.toml --test offline
