#!/usr/bin/env bash
# Runs the tests that start real servers on each supported server version, and prints a table.
#
#   scripts/matrix.sh [ONLY=7.0]
#
# The `matrix` profiles in .config/nextest.toml list the tests. The oldest and the newest version also
# run the long tests and the doctests, and Kvrocks runs only its own. Fails if a test fails, or if no
# version could be fetched. Most versions come from conda-forge, and need micromamba. The table shows which
# were unavailable.
set -euo pipefail
cd "$(dirname "$0")/.."
only=${1:-}
only=${only#ONLY=}
all=$PWD/target/matrix
. scripts/results.sh

# These are the options of `make test`, so that its build is reused.
packages=(--workspace --all-features)
programs=("${packages[@]}" --test cli --test counts --test exit --test servers --test telemetry)

run_middle() { QUORLOCK_SERVER=$program nextest "$logs/tests.xml" matrix "${programs[@]}"; }

# These tests also start the default server, to mix it with Kvrocks.
run_kvrocks() {
    QUORLOCK_KVROCKS=$program nextest "$logs/tests.xml" matrix-kvrocks "${packages[@]}" --test servers --run-ignored only
}

run_end() {
    local status=0
    local -x QUORLOCK_SERVER=$program
    start_in_background "$logs/doctests.log" cargo test "${packages[@]}" --doc
    nextest "$logs/tests.xml" matrix-ends "${programs[@]}" --run-ignored all || status=1
    wait_for_background >/dev/null || { cat "$logs/doctests.log" && status=1; }
    return $status
}

table=()
ran=0
failed=0
while read -r name kind version place; do
    [ -z "$only" ] || [ "$only" = "$version" ] || continue
    IFS=$'\t' read -r _ program origin < <(scripts/setup.sh "$name" | tail -n 1)
    if [ "$program" = - ]; then
        table+=("$kind $version" "could not be fetched: $origin" "")
        continue
    fi
    label="$kind $("$program" --version | sed -E 's/.* (v=|version )([^ ]+).*/\2/')"
    logs=$all/$version
    rm -rf "$logs"
    mkdir -p "$logs"
    touch "$logs/doctests.log" # The summary needs a file even if the build fails.
    printf '\n== %s (%s)\n' "$label" "$program"
    ran=$((ran + 1))
    started=$SECONDS
    "run_$place" </dev/null || failed=$((failed + 1))
    skips "$logs"/* | sed 's/^/skipped: /'
    table+=("$label" "$origin" "$(totals "$logs"/*), $((SECONDS - started)) s")
done <<'VERSIONS'
redis5 Redis 5.0 end
redis6 Redis 6.2 middle
redis7 Redis 7.0 middle
redis8 Redis 8.8 middle
valkey8 Valkey 8.1 middle
valkey Valkey 9.1 end
kvrocks Kvrocks 2.14 kvrocks
VERSIONS

printf '\n'
[ ${#table[@]} -gt 0 ] || { printf 'matrix: there is no %s (5.0, 6.2, 7.0, 8.8, 8.1, 9.1, 2.14)\n' "$only" >&2 && exit 64; }
printf '%-14s  %-28s  %s\n' server from tests "${table[@]}"
[ $ran -gt 0 ] && [ $failed -eq 0 ]
