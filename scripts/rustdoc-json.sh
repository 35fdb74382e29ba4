#!/usr/bin/env bash
# A RUSTC_WRAPPER for scripts/compat.sh. Runs rustdoc instead of the compiler for the crate that has the
# argument `--output-format=json`, and writes the result to $CARGO_TARGET_DIR/doc.
#
# With `cargo rustc`, rustdoc then reads the dependencies that are already built. `cargo rustdoc`
# would check each of them again.
set -euo pipefail
[[ " $* " = *" --output-format=json "* ]] || exec "$@"

arguments=()
while shift && [ $# -gt 0 ]; do
    case $1 in
    --emit=*) ;;
    --out-dir) shift ;;
    *) arguments+=("$1") ;;
    esac
done
exec rustdoc "${arguments[@]}" --out-dir "$CARGO_TARGET_DIR/doc"
