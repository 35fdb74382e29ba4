#!/usr/bin/env bash
# Assembles BENCHMARKS.md, the charts and the README's figures from the sections that scripts/bench.sh has saved.
#
#   scripts/bench-page.sh quick|full COMMIT NAME...
#
# Writes nothing unless every section was measured on COMMIT.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C.UTF-8
mode=$1 commit=$2
shift 2
results=target/bench/$mode
pages=.
[ "$mode" != quick ] || pages=$results

sections=()
missing=()
for name in "$@"; do
    sections+=("$results/$name.md")
    [ -e "$results/$name.md" ] && grep -qsxF "$commit" "$results/$name.commit" || missing+=("$name")
done
if [ ${#missing[@]} != 0 ]; then
    echo "no page was written; these have no result for $commit: ${missing[*]}" >&2
    exit
fi

version() { # program
    { "$1" --version 2>/dev/null || true; } | grep -oE '[0-9]+(\.[0-9]+)+' | sed -n 1p || echo missing
}

introduction() {
    local processor memory server=${QUORLOCK_SERVER:-redis-server}
    processor=$(sed -n '/^model name/ { s/^[^:]*: *//p; q }' /proc/cpuinfo)
    memory=$(awk '/MemTotal/ { printf "%.0f GiB", $2 / 1048576 }' /proc/meminfo)
    cat <<TEXT
# Benchmarks

\`make bench\` generates this page. Each section starts with the command that repeats it.
\`scripts/bench.sh engine resp\` runs the microbenchmarks.

## Test setup

- **Machine:** ${processor:-$(uname -m)}, $(nproc) cores, $memory, $(uname -srm).
- **Servers:** ${server##*/} $(version "$server") without persistence, PostgreSQL $(version "$(scripts/setup.sh postgres | cut -f2)"), etcd $(version "$(scripts/setup.sh etcd | cut -f2)").
- **Library:** commit $commit, Rust $(version rustc), release profile, measured on $(date -u +%Y-%m-%d).

Clients and servers share this machine, so compare figures within a table, not between tables. Network delays are simulated.
Real networks and several client machines are not measured.

- Benchmarks use five nodes over loopback TCP unless they state otherwise. A distance is a round-trip time.
- Times are medians unless labelled. The **p99** is the time that 99 % of the samples do not exceed.
- A dash marks a figure that does not apply or has too few samples: 30 are required, 1,000 for a p99, and 10,000 for a p99.9.
- The **baseline** is a minimal loop that writes pre-encoded commands to every node and reads until a quorum has replied.
- A **pair** is one acquire and its release. **Fenced** means \`Fencing::OneRoundTrip\` unless a row names \`Confirmed\`.
- A **stopped** node is paused with \`SIGSTOP\`. A node that is **down** refuses connections.

TEXT
}

{ introduction && cat "${sections[@]}"; } | sed '${/^$/d}' >"$pages/BENCHMARKS.md"
mkdir -p "$pages/docs"
scripts/bench-chart.sh "$pages/BENCHMARKS.md" >"$pages/docs/latency.svg"
scripts/bench-curve.sh "$pages/BENCHMARKS.md" >"$pages/docs/surge.svg"
readme=$(scripts/bench-readme.sh "$pages/BENCHMARKS.md" <README.md)
printf '%s\n' "$readme" >"$pages/README.md"
echo "wrote $pages/BENCHMARKS.md, $pages/README.md and the charts in $pages/docs" >&2
