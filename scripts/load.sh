#!/usr/bin/env bash
# Builds and runs the load check, which compares the working tree with the baseline release.
#
#   scripts/load.sh [FILTER]...
#   scripts/load.sh --list [FILTER]...
#
# benches/load/main.rs describes the filters.
#
# Each version gets a generated package, so both have the same profile and neither builds the other dev-dependencies.
set -euo pipefail
cd "$(dirname "$0")/.."
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}
work=$PWD/target/load
# The baseline is fixed, so that small increases in cost cannot compound from release to release.
release=d312f0f5

extract_release() {
    local tree=$work/$release/source
    [ ! -d "$tree" ] || return 0
    if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
        echo "release $release was not found; the load check needs a git clone with full history" >&2
        exit 1
    fi
    rm -rf "$tree.partial"
    mkdir -p "$tree.partial"
    git archive "$release" | tar -x -C "$tree.partial"
    mv "$tree.partial" "$tree"
}

build() { # version, library directory, main file, further dependencies...
    local package=$work/$1/package
    mkdir -p "$package"
    cp Cargo.lock "$package"
    cat >"$package/Cargo.toml" <<MANIFEST
[package]
name = "load-$1"
edition = "2024"

[workspace]

[[bin]]
name = "load-$1"
path = "$PWD/benches/load/$3"

[profile.release]
incremental = true
opt-level = 2

[lints.rust]
unexpected_cfgs = "allow"

[dependencies]
quorlock = { path = "$2", features = ["internals", "testing", "tokio"] }
$(grep -E '^(mio|rustix .*"param"|tokio .*"time")' Cargo.toml)
$(printf '%s\n' "${@:4}")
MANIFEST
    cargo build --quiet --release --manifest-path "$package/Cargo.toml" --target-dir "$work"
}

extract_release
build current "$PWD" main.rs "$(grep '^serde_json = "' Cargo.toml)" \
    "test-support.path = \"$PWD/tests/support\""
build "$release" "$work/$release/source" generator/mod.rs
# The overlap scenes run the command, but do not measure it, so it needs no optimization.
cargo build --quiet --features cli --bin quorlock --target-dir "$work"

export QUORLOCK_LOAD_COMMAND=$work/debug/quorlock
QUORLOCK_LOAD_RELEASE=$work/release/load-$release exec "$work/release/load-current" "$@"
