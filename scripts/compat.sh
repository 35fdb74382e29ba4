#!/usr/bin/env bash
# Checks the working tree against the releases in tests/compat/releases.txt.
#
#   scripts/compat.sh [TEST FILTER]...
#   scripts/compat.sh build
#
# Builds each release from git history, then runs the tests in tests/compat. They find these files in
# target/compat/builds/COMMIT and target/compat/builds/current:
#
#   source     a link to the source tree
#   quorlock   the command
#   probe      tests/compat/probe, linked with that version of the library
#   api-*.json rustdoc's output (only for the newest release and the working tree)
#
# The files of a release are kept until the probe, the compiler or the way of building them changes.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
work=$root/target/compat
manifest=tests/compat/Cargo.toml

# One target directory and one profile, so that the builds share their dependencies.
export CARGO_TARGET_DIR=$work/cargo CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
unset CARGO_BUILD_TARGET
# rustdoc's JSON output is unstable. This is set throughout because changing it reruns build scripts.
export RUSTC_BOOTSTRAP=quorlock

log() { printf 'compat: %s\n' "$*" >&2; }
die() { log "$@" && exit 1; }

require_commit() {
    git cat-file -e "$1^{commit}" 2>/dev/null && return
    if [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" = true ]; then
        die "release $1 is missing from this shallow clone; run: git fetch --unshallow"
    fi
    die "release $1 was not found; this check needs a git clone with full history"
}

require_openssl() {
    command -v openssl >/dev/null && return
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        die "install openssl and run this again"
    fi
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends openssl
}

extract() { # commit
    local tree=$work/sources/$1
    [ -d "$tree" ] && return
    rm -rf "$tree.partial" && mkdir -p "$tree.partial" &&
        git archive "$1" | tar -x -C "$tree.partial" &&
        mv "$tree.partial" "$tree"
}

# Prints the manifest of a package that links the probe with a release. Built directly, all releases would
# have the same fingerprint in the shared target directory, and cargo could take one for another.
release_manifest() { # commit, format
    local tree=$work/sources/$1 features
    features=$(sed -n '/^\[features\]/,/^\[/s/^\([a-z0-9_-]*\) *=.*/"\1",/p' "$tree/Cargo.toml") || return
    cat <<MANIFEST
[package]
name = "probe-$1"
edition = "2024"

[workspace]

[[bin]]
name = "probe"
path = "$root/tests/compat/probe/main.rs"

[features]
default = ["format-$2"]
$(grep '^format-' "$manifest")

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

build_release() { # commit, format
    local out=$work/builds/$1 inputs
    extract "$1" || return
    inputs=$({ rustc -vV && release_manifest "$@" &&
        cat scripts/{compat,rustdoc-json}.sh tests/compat/probe/{,*/}*.rs; } | cksum) || return
    if [ -x "$out/quorlock" ] && [ -x "$out/probe" ] && [ "$(cat "$out/inputs" 2>/dev/null)" = "$inputs" ]; then
        log "$1 is up to date"
        return
    fi
    rm -rf "$out" && mkdir -p "$out/package" &&
        release_manifest "$@" >"$out/package/Cargo.toml" &&
        cp tests/compat/Cargo.lock "$out/package" &&
        cargo build --manifest-path "$out/package/Cargo.toml" -p "probe-$1" -p quorlock --bins &&
        collect "$1" "$work/sources/$1" &&
        echo "$inputs" >"$out/inputs"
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

document() { # name
    local out=$work/builds/$1 package=$work/builds/$1/package/Cargo.toml
    if [ "$1" = current ]; then
        package=$manifest
    elif [ -s "$out/api-all.json" ] && [ -s "$out/api-default.json" ]; then
        log "the API of $1 is up to date"
        return
    fi
    RUSTC_WRAPPER=$root/scripts/rustdoc-json.sh \
        rustdoc_json "$out/api-all.json" rustc --manifest-path "$package" &&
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

commits=() formats=()
while read -r commit format; do
    require_commit "$commit"
    commits+=("$commit") formats+=("$format")
done < <(grep '^[^#]' tests/compat/releases.txt)

require_openssl
scripts/setup.sh
# shellcheck source=scripts/results.sh
source scripts/results.sh

required_step check_format
required_step build_current
for i in "${!commits[@]}"; do
    required_step build_release "${commits[i]}" "${formats[i]}"
done
required_step document "${commits[${#commits[@]} - 1]}"
required_step document current
required_step build_tests
[ "$*" = build ] || required_step run_tests "$@"
