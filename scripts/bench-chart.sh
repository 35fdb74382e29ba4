#!/usr/bin/env bash
# Draws the README's chart from the tokio service's tables.
#
#   scripts/bench-chart.sh BENCHMARKS.md >docs/latency.svg
set -euo pipefail
# shellcheck source=scripts/bench-figures.sh
. "$(dirname "$0")/bench-figures.sh"
# shellcheck source=scripts/bench-style.sh
. "$(dirname "$0")/bench-style.sh"
export LC_ALL=C.UTF-8
page=$1

# The width and the background match the demo's picture. Lengths are in pixels, and leave room for a font as wide as DejaVu Sans.
width=880 margin=20
plot_left=410 plot_top=74 case_height=76 bar_height=20 bar_length_max=370
height=$((plot_top + 3 * case_height + 4))

# Prints a bar's length relative to the longer one of its pair. The shortest bar stays visible, and a missing figure has none.
bar_length() { # time, the other time
    awk -v time="$1" -v other="$2" -v full=$bar_length_max 'BEGIN {
        time += 0
        other += 0
        if (time == 0) print 0
        else if (time >= other) print full
        else print int(full * time / other) + 1
    }'
}

draw_bar() { # y, label, colour, time, the other time
    local baseline=$(($1 + 15)) length
    length=$(bar_length "$4" "$5")
    text $((plot_left - 12)) $baseline "$2" "text-anchor='end' fill='$3'"
    echo "<rect x='$plot_left' y='$1' width='$length' height='$bar_height' fill='$3'/>"
    text $((plot_left + length + 10)) $baseline "$4 ms"
}

draw_case() { # index, heading, statistic, table, row
    local top=$((plot_top + $1 * case_height)) quorlock rslock
    quorlock=$(cell "$page" "$4" "$5" default)
    rslock=$(cell "$page" "$4" "$5" rslock)
    echo "<path d='M$margin $top H$((width - margin))' stroke='$grid'/>"
    text $margin $((top + 30)) "$2" "font-weight='bold'"
    text $margin $((top + 56)) "$3" "fill='$muted'"
    draw_bar $((top + 15)) quorlock "$quorlock_colour" "$quorlock" "$rslock"
    draw_bar $((top + 41)) rslock "$rslock_colour" "$rslock" "$quorlock"
}

begin_chart $width $height $margin 'Time to acquire a free lock on tokio' 'Shorter is better. Each pair of bars has its own scale.'
draw_case 0 'One healthy node, 0.3 ms away' median 'acquire (ms)' '1 node, 200/s, 0.3 ms away: median'
draw_case 1 'One node, 1 % of packets lost' '99th percentile, on localhost' 'acquire with loss (ms)' '1 node, 1 % loss: p99'
draw_case 2 'Three nodes, one stopped' 'median, on localhost' 'acquire (ms)' '3 nodes, 200/s, one stopped: median'
echo '</svg>'
