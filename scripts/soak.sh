#!/usr/bin/env bash
# Simulated schedules with fresh seeds on all cores: as many as are wished, or as fit into a third of the time. The
# rest of the time goes to workloads of processes on real servers (tests/servers/workloads). Then so many timeouts and cancels
# on real servers, with every vote read back (tests/servers/chaos/shared.rs), and two thousand commands that exclude one another
# (tests/cli/exclusion.rs). Ends with what was done in them, or with what went wrong; a simulated schedule says how to see
# it again.
#
# soak.sh [SCHEDULES=1000000 | SECONDS=600] [TIMEOUTS=100000]
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/results.sh

# Runs the `soak` test of one module. Unlike `cargo test`, nextest fails if there is no such test.
soak() { # test program, module, variable that sets the amount...
    # The simulation only computes. The other tests mostly wait, so they reuse the build of `make test`.
    local build=(--workspace --all-features)
    [ "$1" != offline ] || build=(--release)
    env "${@:3}" cargo nextest run --profile soak "${build[@]}" --test "$1" \
        --run-ignored only --no-capture -- --exact "$2::soak"
}

case ${1:-SCHEDULES=1000000} in
SECONDS=*)
    seconds=${1#SECONDS=}
    soak offline sim "SECONDS=$((seconds / 3 - 2 * (seconds / 15)))"
    soak offline sim::progress "SECONDS=$((seconds / 15))"
    soak offline sim::slots "SECONDS=$((seconds / 15))"
    soak servers workloads "SECONDS=$((seconds - seconds / 3))"
    ;;
*)
    schedules=${1:-SCHEDULES=1000000}
    soak offline sim "$schedules"
    soak offline sim::progress "$schedules"
    soak offline sim::progress::pools "SCHEDULES=$((${schedules#SCHEDULES=} / 50))"
    soak offline sim::slots "SCHEDULES=$((${schedules#SCHEDULES=} / 100))"
    ;;
esac
soak servers chaos::shared "${2:-TIMEOUTS=100000}"
soak cli exclusion
