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

fail() {
    echo "aarch64: $*" >&2
    exit 1
}

"$server" --port 0 --unixsocket "$work/socket" --dir "$work" --save '' --logfile log &
server_pid=$!

# The example is the README's first Rust block, with the address of this script's server.
example=$work/example
cargo new --quiet --vcs none "$example"
cargo add --quiet --manifest-path "$example/Cargo.toml" --path "$root"
awk '/^```/ && is_inside { exit } is_inside; /^```rust/ { is_inside = 1 }' README.md |
    sed "s|redis://127.0.0.1:6379|unix:$work/socket|" >"$example/src/main.rs"
grep -qF "unix:$work/socket" "$example/src/main.rs" || fail "the address in README.md has changed"
output=$(cargo run --quiet --manifest-path "$example/Cargo.toml")
[ "$output" = locked ] || fail "the README's example printed: $output"
echo "aarch64: the README's example took a lock"

cargo test --quiet --config .cargo/optimized.toml --test offline
