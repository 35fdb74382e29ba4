#!/usr/bin/env bash
# Checks the working tree against the releases in tests/compat/releases.txt.
#
#   scripts/compat.sh [TEST FILTER]...
#
# Builds each release from git history, then runs the tests in tests/compat. They find these files in
# target/compat/builds/COMMIT and target/compat/builds/current:
#
#   source     a link to the source tree
#   quorlock   the command
#   probe      tests/compat/probe, linked with that version of the library
#   api-*.json rustdoc's output (only for the newest release and the working tree)
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
work=$root/target/compat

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
    rm -rf "$tree.partial"
    mkdir -p "$tree.partial"
    git archive "$1" | tar -x -C "$tree.partial"
    mv "$tree.partial" "$tree"
}

# Builds a version as a dependency of a generated package. Built directly, all versions would have the same
# fingerprint in the shared target directory, and cargo could take one for another.
build() { # name, source tree, format
    local name=$1 tree=$2 format=$3 out=$work/builds/$1 features
    local probe_features='' probe_dependencies=''
    if [ "$format" != 1 ]; then
        probe_features='"format-2"'
        probe_dependencies=$'metrics = "0.25"\nserde_json = "1"'
    fi
    log "building $name"
    mkdir -p "$out/package"
    ln -sfn "$tree" "$out/source"
    features=$(sed -n '/^\[features\]/,/^\[/s/^\([a-z0-9_-]*\) *=.*/"\1",/p' "$tree/Cargo.toml")
    cat >"$out/package/Cargo.toml" <<MANIFEST
[package]
name = "probe-$name"
edition = "2024"

[workspace]

[[bin]]
name = "probe"
path = "$root/tests/compat/probe/main.rs"

[features]
default = [$probe_features]
format-2 = []

[dependencies]
quorlock = { path = "$tree", features = [$features] }
$probe_dependencies
MANIFEST
    cp "$tree/Cargo.lock" "$out/package/Cargo.lock"
    cargo build --manifest-path "$out/package/Cargo.toml" -p "probe-$name" -p quorlock --bins
    cp -f "$CARGO_TARGET_DIR"/debug/{quorlock,probe} "$out"
}

document() { # name
    local out=$work/builds/$1 json=$CARGO_TARGET_DIR/doc/quorlock.json features flags
    log "listing the API of $1"
    for features in all default; do
        flags=(--lib --locked)
        [ "$features" = default ] || flags+=(--all-features)
        # Without its output file, cargo cannot take another version's run for this one.
        rm -f "$json"
        (cd -P "$out/source" &&
            cargo rustdoc "${flags[@]}" -- -Z unstable-options --output-format json --cap-lints allow)
        mv "$json" "$out/api-$features.json"
    done
}

commits=() formats=()
while read -r commit format; do
    require_commit "$commit"
    commits+=("$commit") formats+=("$format")
done < <(grep '^[^#]' tests/compat/releases.txt)

require_openssl
scripts/setup.sh
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server)}

cargo fmt --manifest-path tests/compat/Cargo.toml --check
rustfmt --edition 2024 --check tests/compat/probe/main.rs

for i in "${!commits[@]}"; do
    extract "${commits[i]}"
    build "${commits[i]}" "$work/sources/${commits[i]}" "${formats[i]}"
done
build current "$root" latest
document "${commits[${#commits[@]} - 1]}"
document current

cargo clippy --manifest-path "$work/builds/current/package/Cargo.toml" -- \
    -D warnings -A clippy::disallowed_methods -A clippy::disallowed_types
cargo clippy --manifest-path tests/compat/Cargo.toml --all-targets -- -D warnings
COMPAT_BUILDS=$work/builds cargo test --manifest-path tests/compat/Cargo.toml -- "$@"
