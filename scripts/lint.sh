#!/usr/bin/env bash
# The checks of `make test-all` that run no tests: three feature sets, the tests and benchmarks, the other
# packages, rustdoc, and the shell and Lua scripts.
#
# They build in their own directory, so that they can run beside the tests.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh
export CARGO_TARGET_DIR=$lint_directory

# Checks every shell script, except one that predates shellcheck and does not pass it.
shell_scripts() {
    local scripts
    mapfile -t scripts < <(find .ci scripts tests -name target -prune -o -type f \
        \( -name '*.sh' -o -path .ci/run \) ! -path scripts/release.sh -print)
    shellcheck --external-sources "${scripts[@]}"
}

# Prints the procedural macros that the library needs without features, and fails if there are any.
no_default_macros() {
    local crates
    crates=$(cargo tree --edges normal,build --prefix none) && ! grep -F '(proc-macro)' <<<"$crates"
}

step shell_scripts
step luacheck --quiet --no-color lua src tests/{cli,isolated,mutants,offline,servers,support} .luacheckrc
step no_default_macros
for package in benches/peers examples/service fuzz; do
    step cargo fmt --manifest-path "$package/Cargo.toml" --check
done
step cargo clippy --workspace --all-features --all-targets -- -D warnings
step cargo clippy -- -D warnings
step cargo clippy --features cli -- -D warnings
RUSTDOCFLAGS='-D warnings' step cargo doc --all-features --no-deps --document-private-items
for package in benches/peers examples/service; do
    step cargo clippy --manifest-path "$package/Cargo.toml" --all-targets -- -D warnings
done
# libFuzzer needs a C++ compiler, and clippy does not link it.
CUSTOM_LIBFUZZER_PATH=/none/libnone.a step cargo clippy --manifest-path fuzz/Cargo.toml -- -D warnings
report_failed_steps
