#!/usr/bin/env bash
# Assembles BENCHMARKS.md from the results of the named benchmarks. `scripts/bench.sh page` calls it with all names.
#
#   scripts/bench-page.sh NAME...
#   scripts/bench-page.sh --replace NAME...
#
# `--replace` needs no full run. It replaces the named sections and their summary rows in the existing page.
#
# Each benchmark leaves these files in target/bench: NAME.md (its section), NAME.rows and NAME.plots (its part of the
# summary), and NAME.commit (the commit and date of the run).
set -euo pipefail
cd "$(dirname "$0")/.."
results=target/bench

# Prints the page with one benchmark's results in place of its earlier ones. Fails if the page has no such section.
replaced() { # result
    local heading
    heading=$(head -n 1 "$1.md")
    awk -v heading="$heading" -v result="$1" -v commit="$(cat "$1.commit")" '
        BEGIN { link = tolower(substr(heading, 4)); gsub(/,/, "", link); gsub(/ /, "-", link); link = "](#" link ") |" }
        /^## / { section = $0 }
        section == "## Summary" && index($0, link) {
            while ((getline line <(result ".rows")) > 0) print line
            next
        }
        section == heading {
            # The third line is the command of the section.
            while ((getline line <(result ".md")) > 0) print line (++count == 3 ? " (commit " commit ")" : "")
            next
        }
        { print }
        END { exit !count }
    ' BENCHMARKS.md
}

if [ "${1:-}" = --replace ]; then
    for name in "${@:2}"; do
        # A benchmark that failed or was skipped keeps its section.
        [ -e "$results/$name.md" ] || continue
        page=$(replaced "$results/$name") || { echo "BENCHMARKS.md has no section for $name; run make bench" >&2 && exit 1; }
        printf '%s\n' "$page" >BENCHMARKS.md
        echo "replaced the section of $name in BENCHMARKS.md" >&2
    done
    exit
fi

if [ ! -e $results/full-run ]; then
    echo "$results has no full run to assemble; run make bench" >&2
    exit 1
fi

measured=()
missing=()
for name in "$@"; do
    if [ -e "$results/$name.md" ]; then measured+=("$results/$name"); else missing+=("$name"); fi
done
if [ ${#measured[@]} = 0 ]; then
    echo "no benchmark produced a result" >&2
    exit 1
fi
# The most common commit goes in the test setup. Sections from another one state theirs.
commit=$(cat "${measured[@]/%/.commit}" | sort | uniq -c | sort -n | tail -n 1 | sed 's/^ *[0-9]* //')

summary() {
    cat <<TEXT
# Benchmarks

\`make bench\` generates this page. Each section starts with the command that repeats it.

## Summary

Each figure is another client's result divided by that of quorlock's \`Locker\`: for latency, more than 1x means that
quorlock is faster, and less than 1x that the other client wins. "Failed" means that the client hung or returned errors. Clients and servers share $(nproc) cores
([test setup](#test-setup)). The linked sections have the absolute figures and sample counts.

| Measurement | Relative to quorlock |
| --- | --- |
$(cat "${measured[@]/%/.rows}")

$(cat "${measured[@]/%/.plots}")

TEXT
}

setup() {
    local processor memory
    processor=$(sed -n '/^model name/ { s/^[^:]*: *//p; q }' /proc/cpuinfo)
    memory=$(awk '/MemTotal/ { printf "%.0f GiB", $2 / 1048576 }' /proc/meminfo)
    cat <<TEXT
## Test setup

| Item | Value |
| --- | --- |
| Machine | ${processor:-$(uname -m)}, $(nproc) cores, $memory |
| System | $(uname -srm) |
| Server | $("${QUORLOCK_SERVER:-redis-server}" --version | cut -d' ' -f1-3 | sed 's/server v=//'), without persistence |
| Rust | $(rustc --version), release profile |
| Commit | $commit |

Everything runs on this machine, so compare figures within a table, not between tables. Network delays are simulated.
Real networks, several client machines, DNS lookups and other operating systems are not measured.

- Benchmarks use five nodes over loopback TCP unless they state otherwise. \`scripts/bench.sh\` lists their features.
- Latencies are medians unless labelled. A p99 column has the unit of the column before it.
- Ratios in parentheses are to the first row unless stated otherwise. The rows of such a table are measured in
  interleaved rounds, and a "repeat" row shows the noise.
- The **baseline** is a minimal loop that writes pre-encoded commands to every node and reads until a quorum has replied.
- A **pair** is one acquire and its release. A **handoff** is the time from the start of a release until the next
  holder has the lock. Server CPU is per server.
- A **stopped** node is paused with \`SIGSTOP\`. A node that is **down** refuses connections.

TEXT
    [ ${#missing[@]} = 0 ] || printf 'These benchmarks failed or were skipped: %s.\n\n' "${missing[*]}"
}

sections() {
    local result own
    for result in "${measured[@]}"; do
        own=$(cat "$result.commit")
        # The third line is the section's command.
        if [ "$own" = "$commit" ]; then cat "$result.md"; else sed "3s/\$/ (commit $own)/" "$result.md"; fi
    done
}

page=$(summary && setup && sections)
printf '%s\n' "$page" >BENCHMARKS.md
echo "wrote BENCHMARKS.md${missing[*]:+ without: ${missing[*]}}" >&2
