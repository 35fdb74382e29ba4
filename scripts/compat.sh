#!/usr/bin/env bash
# Checks the working tree against the last release, whose commit is in tests/compat/release.txt.
#
#   scripts/compat.sh [TEST FILTER]...
#   scripts/compat.sh build
#
# Builds the release from git history, then runs the tests in tests/compat. They find these files in
# target/compat/builds/release and target/compat/builds/current:
#
#   source     a link to the source tree
#   quorlock   the command
#   probe      tests/compat/probe, linked with that version of the library
#   api-*.json rustdoc's output
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
work=$root/target/compat
manifest=tests/compat/Cargo.toml
release=$(cat tests/compat/release.txt)
tree=$work/sources/$release
package=$work/package

# One target directory and one profile, so that the builds share their dependencies.
export CARGO_TARGET_DIR=$work/cargo CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
unset CARGO_BUILD_TARGET
# rustdoc's JSON output is unstable. This is set throughout because changing it reruns build scripts.
export RUSTC_BOOTSTRAP=quorlock

die() { printf 'compat: %s\n' "$*" >&2 && exit 1; }

require_openssl() {
    command -v openssl >/dev/null && return
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        die "install openssl and run this again"
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends openssl
}

extract_release() {
    [ -d "$tree" ] && return
    rm -rf "$tree.partial" && mkdir -p "$tree.partial" &&
        git archive "$release" | tar -x -C "$tree.partial" &&
        mv "$tree.partial" "$tree"
}

# Prints the manifest of a package that links the probe with the release. Built directly, the release would
# have the working tree's fingerprint in the shared target directory, and cargo could take one for the other.
release_manifest() {
    local features
    features=$(sed -n '/^\[features\]/,/^\[/s/^\([a-z0-9_-]*\) *=.*/"\1",/p' "$tree/Cargo.toml") || return
    cat <<MANIFEST
[package]
name = "release"
edition = "2024"

[workspace]

[[bin]]
name = "probe"
path = "$root/tests/compat/probe/main.rs"

[dependencies]
quorlock = { path = "$tree", features = [$features] }
$(sed -n '/^\[dependencies\]/,/^\[/{/^[a-z]/p;}' "$manifest" | grep -v '^quorlock ')
MANIFEST
}

# Copies the programs that cargo has just built, before the next build replaces them.
collect() { # name, source tree
    local out=$work/builds/$1
    mkdir -p "$out" && ln -sfn "$2" "$out/source" && cp -f "$CARGO_TARGET_DIR"/debug/{quorlock,probe} "$out"
}

build_release() {
    extract_release && mkdir -p "$package" &&
        release_manifest >"$package/Cargo.toml" &&
        cp tests/compat/Cargo.lock "$package" &&
        cargo build --manifest-path "$package/Cargo.toml" -p release -p quorlock --bins &&
        collect release "$tree"
}

# Runs cargo with clippy as the compiler of tests/compat, whose manifest denies warnings. `cargo clippy`
# would process every dependency a second time.
cargo_with_clippy() { # subcommand, arguments...
    RUSTC_WORKSPACE_WRAPPER=clippy-driver cargo "$1" --manifest-path "$manifest" "${@:2}"
}

build_current() {
    cargo_with_clippy build -p compat -p quorlock --bins && collect current "$root"
}

build_tests() { cargo_with_clippy test --lib --no-run; }

rustdoc_json() { # output file, cargo subcommand, arguments...
    local json=$CARGO_TARGET_DIR/doc/quorlock.json
    # Without its output file, cargo cannot take another version's run for this one.
    rm -f "$json" &&
        cargo "${@:2}" -p quorlock --lib -- -Z unstable-options --output-format=json --cap-lints allow &&
        mv "$json" "$1"
}

document() { # name, manifest
    local out=$work/builds/$1
    RUSTC_WRAPPER=$root/scripts/rustdoc-json.sh \
        rustdoc_json "$out/api-all.json" rustc --manifest-path "$2" &&
        (cd -P "$out/source" && rustdoc_json "$out/api-default.json" rustdoc --locked)
}

check_format() { cargo fmt --manifest-path "$manifest" --check; }

# The tests mostly wait for other processes, so there are more threads than cores.
run_tests() { # test filter...
    COMPAT_BUILDS=$work/builds RUST_TEST_THREADS=${RUST_TEST_THREADS:-8} cargo_with_clippy test --lib -- "$@"
}

# Runs a step, prints its elapsed and CPU time, and exits if it fails, because later steps need its files.
required_step() { # command...
    local TIMEFORMAT='   CPU: %0U s user, %0S s system'
    time step "$@"
    [ ${#failed_steps[@]} = 0 ] || die "failed: $*"
}

git cat-file -e "$release^{commit}" 2>/dev/null ||
    die "release $release was not found; this check needs a git clone with full history (git fetch --unshallow)"
require_openssl
scripts/setup.sh
# shellcheck source=scripts/results.sh
source scripts/results.sh

required_step check_format
required_step build_current
required_step build_release
required_step document release "$package/Cargo.toml"
required_step document current "$manifest"
required_step build_tests
[ "$*" = build ] || required_step run_tests "$@"
