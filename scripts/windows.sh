#!/usr/bin/env bash
# Builds the library for Windows, and runs the README's example and the `portable` and `offline` tests under Wine.
#
# The servers run on this machine. Exits with 75 if Wine or a standard library for Windows cannot be installed.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
target=x86_64-pc-windows-gnu
scripts/setup.sh
scripts/setup.sh wine || exit 75
server=${QUORLOCK_SERVER:-$(cat .tools/server)}

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/release-check}/windows
export CARGO_BUILD_TARGET=$target CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine CARGO_PROFILE_DEV_DEBUG=false
export WINEPREFIX=$CARGO_TARGET_DIR/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree=;mshtml='

work=$(mktemp -d)
server_pids=()
clean_up() {
    wineserver --kill || true
    [ ${#server_pids[@]} = 0 ] || { kill "${server_pids[@]}" && wait; }
    rm -rf "$work"
}
trap clean_up EXIT

fail() {
    echo "windows: $*" >&2
    exit 1
}

# If rustup cannot fetch the standard library, cargo builds it from conda-forge's copy of the sources.
provide_std() {
    timeout 120 rustup target add $target >/dev/null 2>&1 && return
    local version home
    version=$(rustc --version | cut -d' ' -f2)
    home=$root/.tools/conda/rust-src-$version
    [ -d "$home/lib" ] ||
        micromamba create --yes --quiet --prefix "$home" --override-channels --channel conda-forge "rust-src=$version" ||
        exit 75
    export RUSTC_BOOTSTRAP=1 CARGO_UNSTABLE_BUILD_STD=std,panic_unwind,test
    export __CARGO_TESTS_ONLY_SRC_ROOT=$home/lib/rustlib/src/rust/library
}

prepare_wine() {
    local library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
    mkdir -p "$WINEPREFIX"
    [ -e "$library" ] || wineboot --init
    # Wine 8 lacks the function from which Rust takes random bytes.
    [ -e "$library" ] || x86_64-w64-mingw32-gcc -shared -o "$library" -x c - -ladvapi32 <<'SOURCE'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T len) { return RtlGenRandom(bytes, len); }
SOURCE
}

# Starts a server on two random ports, and sets `port` to the plain one. TLS uses the next.
start_server() {
    local log
    for _ in {1..10}; do
        port=$((20000 + RANDOM % 10000)) log=$(mktemp -p "$work")
        "$server" --bind 127.0.0.1 --port $port --dir "$work" --save '' --tls-port $((port + 1)) --tls-auth-clients no \
            --tls-cert-file "$work/cert.pem" --tls-key-file "$work/key.pem" >"$log" 2>&1 &
        while kill -0 $! 2>/dev/null; do
            grep -q 'Ready to accept' "$log" && server_pids+=($!) && return
            sleep 0.1
        done
    done
    fail "$server did not start: $(cat "$log")"
}

provide_std
prepare_wine
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout "$work/key.pem" -out "$work/cert.pem" \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE 2>"$work/log" || fail "$(cat "$work/log")"
export PORTABLE_NODES='' PORTABLE_TLS_NODES=''
for _ in 1 2 3; do
    start_server
    PORTABLE_NODES+=" redis://127.0.0.1:$port"
    PORTABLE_TLS_NODES+=" rediss://127.0.0.1:$((port + 1))?ca=Z:$work/cert.pem"
done

scripts/readme-example.sh "redis://127.0.0.1:$port"
options=(--quiet --features 'metrics-024,serde,tls-ring,tokio,tracing' --test portable --test offline)
cargo clippy "${options[@]}" -- -D warnings
cargo test "${options[@]}" --no-fail-fast
