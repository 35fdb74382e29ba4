#!/usr/bin/env bash
# Prints the README's summary of a benchmark page. The verdicts are computed, so that they always match the figures.
#
#   scripts/bench-summary.sh BENCHMARKS.md
set -euo pipefail
# shellcheck source=scripts/bench-figures.sh
. "$(dirname "$0")/bench-figures.sh"
export LC_ALL=C.UTF-8
page=$1

# Compares two times. Up to 10 % is a tie, because the shortest times have only two digits.
verdict() { # quorlock's time, the rival's time
    awk -v ours="$1" -v theirs="$2" -v none="$no_figure" 'BEGIN {
        if (ours == none || theirs == none) print "was not measured beside"
        else if (ours > 1.1 * theirs) print "loses to"
        else if (theirs > 1.1 * ours) print "beats"
        else print "ties with"
    }'
}

against_rslock() { # nodes, contender, figure
    verdict "$(service_figure "$page" "$1, 200/s" "$2" "$3")" "$(service_figure "$page" "$1, 200/s" rslock "$3")"
}

mean_wait() { # row
    cell "$page" 'half load' "$1" 'mean wait (ms)'
}

against_postgres() { # row
    verdict "$(mean_wait "$1")" "$(mean_wait PostgreSQL)"
}

table_row() { # label, row
    echo "| $1 | $(mean_wait "$2") | $(cell "$page" 'half load' "$2" 'p99 (ms)') |"
}

cat <<TEXT

![Acquire times of quorlock and rslock, with and without faults](docs/latency.svg)

With default settings and healthy nodes, quorlock $(against_rslock 1 default median) rslock on one node and $(against_rslock 3 default median) it on three.
With \`Builder::runtime\` on one node, it $(against_rslock 1 runtime median) rslock in median latency and $(against_rslock 1 runtime cpu) it in CPU time.

Sixteen clients share one lock at half load, 2 ms from the servers:

| Lock | Mean wait (ms) | p99 (ms) |
| --- | ---: | ---: |
$(table_row 'PostgreSQL advisory lock, 1 server' PostgreSQL)
$(table_row 'quorlock, 1 server' 'quorlock, 1 node')
$(table_row 'quorlock, 5 servers' quorlock)

In mean wait, quorlock $(against_postgres 'quorlock, 1 node') PostgreSQL on one server and $(against_postgres quorlock) it on five. A tie is within 10 %.

TEXT
