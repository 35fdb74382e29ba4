#!/usr/bin/env bash
# Draws the README's chart from the tokio service's table. It has its own background, so it suits light and dark pages.
#
#   scripts/bench-chart.sh BENCHMARKS.md >docs/latency.svg
set -euo pipefail
# shellcheck source=scripts/bench-figures.sh
. "$(dirname "$0")/bench-figures.sh"
export LC_ALL=C.UTF-8
page=$1

# The width and the background match the demo's picture. Lengths are in pixels.
width=880 height=440
plot_left=320 plot_top=66 decade_width=84 row_height=22 case_height=84
plot_bottom=$((plot_top + 4 * case_height))
median_right=805 p99_right=864
background='#16181d' grid='#363b46' foreground='#e6e8ec'
ticks=(0.01 0.1 1 10 100 1000)

text() { # x, y, anchor, content
    echo "<text x='$1' y='$2' text-anchor='$3'>$4</text>"
}

# Prints the x coordinate of a time on the logarithmic axis.
position() { # milliseconds
    awk -v time="$1" -v first="${ticks[0]}" -v left=$plot_left -v decade=$decade_width \
        'BEGIN { printf "%.1f", left + decade * log(time / first) / log(10) }'
}

draw_axis() {
    local tick x
    for tick in "${ticks[@]}"; do
        x=$(position "$tick")
        echo "<path d='M$x $plot_top V$plot_bottom' stroke='$grid'/>"
        text "$x" $((plot_bottom + 22)) middle "$tick ms"
    done
}

draw_contender() { # y, row, column, label, colour
    local y=$1 baseline=$(($1 + 5)) median p99 errors
    median=$(service_figure "$page" "$2" "$3" median)
    p99=$(service_figure "$page" "$2" "$3" p99)
    errors=$(service_figure "$page" "$2" "$3" errors)
    echo "<g fill='$5'>"
    text $((plot_left - 12)) $baseline end "$4"
    [ -z "$errors" ] || text $((plot_left + 4)) $baseline start "$errors"
    [ "$median" = "$no_figure" ] || echo "<circle cx='$(position "$median")' cy='$y' r='5'/>"
    [ "$p99" = "$no_figure" ] ||
        echo "<path d='M$(position "$median") $y H$(position "$p99") m0 -5 v10' stroke='$5' stroke-width='2'/>"
    text $median_right $baseline end "$median"
    text $p99_right $baseline end "$p99"
    echo '</g>'
}

draw_case() { # index, row, nodes, condition
    local top=$((plot_top + $1 * case_height))
    local middle=$((top + case_height / 2))
    echo "<path d='M16 $top H$p99_right' stroke='$grid'/>"
    text 16 $((middle - 4)) start "<tspan font-weight='bold'>$3</tspan>"
    text 16 $((middle + 14)) start "$4"
    draw_contender $((middle - row_height)) "$2" rslock rslock '#f0a848'
    draw_contender $middle "$2" default 'quorlock, default' '#6cb6ff'
    draw_contender $((middle + row_height)) "$2" runtime 'quorlock, Builder::runtime' '#8ee0c8'
}

title='Time to acquire a free lock in a tokio service (ms)'
cat <<SVG
<svg xmlns='http://www.w3.org/2000/svg' width='$width' height='$height' viewBox='0 0 $width $height'
 font-family='Helvetica, Arial, sans-serif' font-size='14' fill='$foreground'>
<title>$title</title>
<rect width='$width' height='$height' rx='8' fill='$background'/>
<text x='16' y='30' font-size='17' font-weight='bold'>$title</text>
SVG
text 16 54 start '200 requests/s on loopback. Lines run from the median (dot) to the p99. Logarithmic scale; left is faster.'
text $median_right 54 end median
text $p99_right 54 end p99
draw_axis
draw_case 0 '1, 200/s' '1 node' healthy
draw_case 1 '3, 200/s' '3 nodes' healthy
draw_case 2 '3, 200/s, one stopped' '3 nodes' 'one stopped'
draw_case 3 '3, 200/s, 1 % loss' '3 nodes' '1 % packet loss'
echo '</svg>'
