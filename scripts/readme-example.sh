#!/usr/bin/env bash
# Runs the README's first Rust block against the server at URL, and checks that it takes its lock.
#
#   scripts/readme-example.sh URL
#
# Cargo's environment variables choose the target, its runner and the build directory.
set -euo pipefail
cd "$(dirname "$0")/.."
url=${1:?usage: scripts/readme-example.sh URL}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "readme-example: $*" >&2
    exit 1
}

example=$work/example
cargo new --quiet --vcs none "$example"
cargo add --quiet --manifest-path "$example/Cargo.toml" --path "$PWD"
awk '/^```/ && is_inside { exit } is_inside; /^```rust/ { is_inside = 1 }' README.md |
    sed "s|redis://127.0.0.1:6379|$url|" >"$example/src/main.rs"
grep -qF "$url" "$example/src/main.rs" || fail "the address in README.md has changed"
output=$(cargo run --quiet --manifest-path "$example/Cargo.toml")
[ "$output" = locked ] || fail "the README's example printed: $output"
echo "the README's example took a lock on ${CARGO_BUILD_TARGET:-this system}"
