#!/usr/bin/env bash
# The tests that start real servers, on every version of them that can be had, one after another. Ends with a table.
#
#   scripts/matrix.sh [ONLY=7.0]
#
# Fails if a test does, or if no version could be had. Where micromamba is not on the PATH the Redis 8 is an 8.2, as the table says.
set -euo pipefail
cd "$(dirname "$0")/.."
only=${1:-}
only=${only#ONLY=}
logs=$PWD/target/matrix
rm -rf "$logs"
mkdir -p "$logs"
. scripts/results.sh

# Those that start a server say so by what they use, in a file or in any file of their directory.
targets() {
    local target
    for target in tests/*.rs tests/*/main.rs; do
        target=${target%/main.rs}
        # These use only the model of a server, so the version makes no difference to them.
        case $target in tests/engine | tests/sim) continue ;; esac
        if grep -rqE '\btesting::' "$target"; then basename "$target" .rs; fi
    done
}

chosen=()
for target in $(targets); do chosen+=(--test "$target"); done

# Runs their tests, including the long ones, and the doctests.
run_all() {
    local status=0
    nextest "$logs/tests.xml" default --all-features "${chosen[@]}" || status=1
    # The long fencing tests either need no server or try several versions themselves.
    nextest "$logs/long.xml" long --all-features --run-ignored only "${chosen[@]}" -E 'not binary(fencing_model)' || status=1
    logged "$logs/doctests.log" cargo test --all-features --doc || status=1
    return $status
}

all=$logs
table=()
ran=0
failed=0
while read -r name kind version; do
    [ -z "$only" ] || [ "$only" = "$version" ] || continue
    IFS=$'\t' read -r _ program origin < <(scripts/setup.sh "$name" | tail -n 1)
    if [ "$program" = - ]; then
        table+=("$kind $version" "could not be fetched: $origin" "")
        continue
    fi
    label="$kind $("$program" --version | sed -E 's/.* v=([^ ]+).*/\1/')"
    logs=$all/$version
    mkdir "$logs"
    printf '\n== %s (%s)\n' "$label" "$program"
    ran=$((ran + 1))
    QUORLOCK_SERVER=$program run_all || failed=$((failed + 1))
    skips "$logs"/* | sed 's/^/skipped: /'
    table+=("$label" "$origin" "$(totals "$logs"/*)")
done <<'VERSIONS'
redis5 Redis 5.0
redis6 Redis 6.2
redis7 Redis 7.0
redis8 Redis 8.8
valkey8 Valkey 8.1
valkey Valkey 9.1
VERSIONS

printf '\n'
[ ${#table[@]} -gt 0 ] || { printf 'matrix: there is no %s (5.0, 6.2, 7.0, 8.8, 8.1, 9.1)\n' "$only" >&2 && exit 64; }
printf '%-14s  %-28s  %s\n' server from tests "${table[@]}"
[ $ran -gt 0 ] && [ $failed -eq 0 ]
