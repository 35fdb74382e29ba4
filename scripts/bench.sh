#!/usr/bin/env bash
# Measures everything, and writes BENCHMARKS.md and its plots from what was measured.
#
#   scripts/bench.sh [quick]
#
# Takes about a quarter of an hour on a machine that has nothing else to do; `quick` takes a few minutes, and shows only
# that everything runs.
set -euo pipefail
cd "$(dirname "$0")/.."
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}

# Each benchmark, in the order of the page: its name, then what a quick and what a full run are told.
quick() { [ "${1:-}" = quick ]; }
run() { # name, arguments of a quick run, of a full one, and perhaps what the build takes
    local args=$3
    quick "$mode" && args=$2
    printf '\n== %s\n' "$1" >&2
    # shellcheck disable=SC2086
    cargo bench --quiet --bench "$1" ${4:-} -- $args
}

mode=${1:-full}
rm -rf target/bench
# Ends before anything is measured if this does not build.
cargo bench --quiet --no-run --manifest-path benches/peers/Cargo.toml
run latency 300 2000
run runtime 300 2000 --features=tokio
run telemetry 300 2000 --features=metrics,tracing
run faults 300 2000
run tls 300 2000 --features=tls-ring
run cluster 300 20000
run together 300 2000
if [ -x .tools/bin/valkey-server ]; then
    QUORLOCK_SERVER=$PWD/.tools/bin/valkey-server run throughput '1 256' '3 256' --features=tokio
    sed -e '1s/?$/ on Valkey 9?/' -e '3s/^`/`QUORLOCK_SERVER=.tools\/bin\/valkey-server /' \
        target/bench/throughput.md >target/bench/throughput-valkey.md
fi
run throughput 1 3 --features=tokio
run instructions 250 1000
run hand_over 100 600
run waiters 100 400
run lost 50 200
run keep_alive '200 5' '10000 20'
run scale 'pairs=2000 locks=5000 hand_overs=50' ''
run engine '--warm-up-time 0.1 --measurement-time 0.2' ''

# Other libraries: a package of its own.
scripts/peers.sh
peers=(--quiet --release --manifest-path benches/peers/Cargo.toml)
scale=40
quick "$mode" && scale=8
printf '\n== peers\n' >&2
cargo run "${peers[@]}" -- "scale=$scale"
printf '\n== open loop\n' >&2
cargo run "${peers[@]}" --bin open_loop -- $((scale * 250))
printf '\n== contention\n' >&2
seconds=12
quick "$mode" && seconds=1
scripts/bench-contention.sh "seconds=$seconds"
printf '\n== resp\n' >&2
cargo bench --quiet --manifest-path benches/peers/Cargo.toml --bench resp

page() {
    cat <<HEAD
# Benchmarks

Made by \`make bench\`, and by nothing else: every figure below was measured by the command it stands under, in one run.

| | |
| --- | --- |
| machine | $(grep -m 1 'model name' /proc/cpuinfo | cut -d: -f2- | xargs), $(nproc) cores, $(awk '/MemTotal/ {printf "%.0f GiB", $2 / 1048576}' /proc/meminfo) |
| system | $(uname -srm) |
| server | $("${QUORLOCK_SERVER:-redis-server}" --version | cut -d' ' -f1-3) |
| Rust | $(rustc --version) |
| commit | $(git rev-parse --short HEAD)$([ -z "$(git status --porcelain src)" ] || echo ', with changes') |
| date | $(date -u +%Y-%m-%d) |

Servers, clients and whatever else runs share these cores, so a time by itself says little. Everything that is compared
was measured in turns within one run, and what counts is the ratio.

HEAD
    for name in "$@"; do
        [ -e "target/bench/$name.md" ] && cat "target/bench/$name.md"
    done
    cat <<TAIL
## What was not measured

Servers on other machines, over a real network; more than one client machine; name lookup; a server's disk (all run without
persistence); other systems than Linux. With idle cores and a real network the ratios to the floor are smaller, as the
network's share of both is larger.
TAIL
}

page latency runtime telemetry faults together tls cluster peers-latency throughput throughput-valkey peers-callers open-loop peers-hand-over contention hand_over waiters lost keep_alive scale engine instructions resp >BENCHMARKS.md
echo "wrote BENCHMARKS.md" >&2
