#!/usr/bin/env bash
# What a release is held to beyond `make test-all`: other compilers, other systems, other features and other versions of what we
# depend on, and the package as others get it. Ends with a line for each; what cannot be had here is skipped, and says why.
#
#   scripts/release.sh [STEP …]
#
# Steps: msrv fresh minimal features docs package install macos freebsd aarch64 windows relay deny repeat.
# What they build is in target/release-check.
set -uo pipefail
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR=$PWD/target/release-check
mkdir -p "$CARGO_TARGET_DIR"
lines=()
status=0

toolchain() { # name: is it here, or can it be fetched?
    rustup run "$1" rustc --version >/dev/null 2>&1 ||
        timeout 120 rustup toolchain install "$1" --profile minimal >/dev/null 2>&1 ||
        { why="no toolchain $1" && return 75; }
}

field() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" Cargo.toml | head -n 1; }

# The compiler that Cargo.toml promises.
msrv() {
    local version
    version=$(field rust-version)
    local check=(check --quiet --all-features --lib --bins) home=$PWD/.tools/conda/rust-$version
    if toolchain "$version"; then
        cargo "+$version" "${check[@]}"
    else
        forged "$home" "rust=$version" || return 75
        PATH=$home/bin:$PATH cargo "${check[@]}"
    fi
}

# The newest version of each dependency, as a new user gets it. The copy has no Cargo.lock.
fresh() {
    local tree=$CARGO_TARGET_DIR/fresh
    copy "$tree" && cargo check --quiet --all-features --lib --bins --manifest-path "$tree/Cargo.toml"
}

# The lowest version of each direct dependency that Cargo.toml allows. The tree is a copy, as its Cargo.lock is written.
minimal() {
    local tree=$CARGO_TARGET_DIR/minimal
    copy "$tree" && RUSTC_BOOTSTRAP=1 cargo update --quiet -Z direct-minimal-versions --manifest-path "$tree/Cargo.toml" &&
        cargo check --quiet --all-features --lib --bins --manifest-path "$tree/Cargo.toml"
}

# What is packed, without what only tests use: their lowest versions are nobody's concern.
copy() { # where to
    rm -rf "$1" && mkdir -p "$1" && cp -r src lua README.md "$1" &&
        awk '/^\[/ { drop = /^\[(workspace|dev-dependencies|\[(test|bench|example)\])/ } !drop' Cargo.toml >"$1/Cargo.toml"
}

# None, each by itself, and each with each other one.
features() {
    scripts/setup.sh cargo-tools &&
        PATH=$PATH:$PWD/.tools/bin cargo hack clippy --quiet --each-feature --exclude-features default -- -D warnings &&
        PATH=$PATH:$PWD/.tools/bin cargo hack check --quiet --feature-powerset --depth 2 --exclude-features default
}

# As docs.rs builds them.
docs() {
    RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='--cfg docsrs -D warnings' cargo doc --quiet --all-features --no-deps
}

# Packs, and builds what was packed: library, command and examples.
package() {
    cargo package --quiet --allow-dirty --all-features &&
        cargo build --quiet --all-features --examples \
            --manifest-path "$CARGO_TARGET_DIR/package/quorlock-$(field version)/Cargo.toml"
}

install() { scripts/install-check.sh; }

repeat() { scripts/repeat.sh; }

# conda-forge's standard library for a target works only with conda-forge's compiler of the same version.
macos() {
    local version target=aarch64-apple-darwin options=(--workspace --tests --examples)
    version=$(field rust-version)
    local home=$PWD/.tools/conda/rust-$version-$target
    if forged "$home" "rust=$version" "rust-std-$target=$version"; then
        PATH=$home/bin:$PATH check_for "$target" "${options[@]}"
    else
        standard_library "$target" && check_for "$target" "${options[@]}"
    fi
}

freebsd() { standard_library x86_64-unknown-freebsd && check_for x86_64-unknown-freebsd; }

aarch64() {
    local version target=aarch64-unknown-linux-gnu
    version=$(field rust-version)
    local home=$PWD/.tools/conda/rust-$version-$target
    scripts/setup.sh cross || { why='no qemu-aarch64 or aarch64-linux-gnu-gcc' && return 75; }
    if forged "$home" "rust=$version" "rust-std-$target=$version"; then
        PATH=$home/bin:$PATH scripts/aarch64.sh
    else
        standard_library "$target" && scripts/aarch64.sh
    fi
}

# Type-checks the library for MSVC with the oldest compiler, and runs the tests of a MinGW build under Wine.
windows() {
    local version target=x86_64-pc-windows-msvc path=$PATH
    version=$(field rust-version)
    local home=$PWD/.tools/conda/rust-$version-$target
    if forged "$home" "rust=$version" "rust-std-$target=$version"; then
        path=$home/bin:$PATH
    else
        standard_library "$target" || return
    fi
    # ring's C code would need Microsoft's compiler, so `tls` replaces `tls-ring`.
    PATH=$path cargo check --quiet --target "$target" --features metrics-024,serde,testing,tls,tokio,tracing || return
    why='no Wine, or no std for x86_64-pc-windows-gnu'
    scripts/windows.sh
}

# Runs the server tests on this system, with the poller for Windows.
relay() {
    make setup-all && scripts/setup.sh cargo-nextest || return
    PATH=$PATH:$PWD/.tools/bin QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server)} RUSTFLAGS='--cfg quorlock_relay' \
        cargo nextest run --target-dir "$CARGO_TARGET_DIR/relay" --all-features --lib --test servers --test portable
}

standard_library() { # target
    timeout 120 rustup target add "$1" >/dev/null 2>&1 || { why="no std for $1" && return 75; }
}

# Checks the library and the command for another system. Nothing is linked, so `true` can replace the C compiler and the SDK, which
# ring and signal-hook would need. Their C code is therefore not checked.
check_for() { # target, cargo options
    env "CC_${1//-/_}=true" "AR_${1//-/_}=true" SDKROOT=/ cargo check --quiet --all-features --lib --bins --target "$@"
}

# Licences, sources, doubles and known weaknesses (deny.toml), the last as far as the database can be fetched.
deny() {
    local program
    program=$(command -v cargo-deny) || program=$(fetched_deny) || { why='no cargo-deny' && return 75; }
    "$program" --all-features check bans licenses sources || return
    timeout 60 "$program" fetch db ||
        { why='licences, bans and sources are as they should be; the database of advisories cannot be fetched' && return 75; }
    "$program" --all-features check --disable-fetch advisories
}

fetched_deny() {
    local home=$PWD/.tools/conda/cargo-deny
    forged "$home" cargo-deny && echo "$home/bin/cargo-deny"
}

# Installs packages from conda-forge, unless they are already there.
forged() { # directory, packages
    [ -d "$1/bin" ] || { command -v micromamba &&
        micromamba create --yes --quiet --prefix "$1" --override-channels --channel conda-forge "${@:2}"; } >&2
}

[ $# -gt 0 ] || set -- msrv fresh minimal features docs package install macos freebsd aarch64 windows relay deny repeat
for step in "$@"; do
    printf '\n== %s\n' "$step"
    begun=$SECONDS
    "$step"
    case $? in
    0) lines+=("$step: passed, $((SECONDS - begun)) s") ;;
    75) lines+=("$step: skipped: $why") ;;
    *) lines+=("$step: FAILED") && status=1 ;;
    esac
done
printf '\n'
printf '%s\n' "${lines[@]}"
exit $status
