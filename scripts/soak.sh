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
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}

soak() { # a program, a test in it, and how much of that
    env "$3" cargo test --quiet --release --test "$1" -- "$2" --ignored --exact --nocapture
}

case ${1:-SCHEDULES=1000000} in
SECONDS=*)
    seconds=${1#SECONDS=}
    soak sim soak "SECONDS=$((seconds / 3 - seconds / 15))"
    soak sim slots::soak "SECONDS=$((seconds / 15))"
    soak workloads soak "SECONDS=$((seconds - seconds / 3))"
    ;;
*)
    schedules=${1:-SCHEDULES=1000000}
    soak sim soak "$schedules"
    soak sim slots::soak "SCHEDULES=$((${schedules#SCHEDULES=} / 100))"
    ;;
esac
soak chaos shared::soak "${2:-TIMEOUTS=100000}"
cargo test --quiet --release --features cli --test cli -- exclusion::soak --ignored --exact --nocapture
