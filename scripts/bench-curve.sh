#!/usr/bin/env bash
# Draws the grants of each contender as the demand rises.
#
#   scripts/bench-curve.sh BENCHMARKS.md >docs/surge.svg
set -euo pipefail
# shellcheck source=scripts/bench-figures.sh
. "$(dirname "$0")/bench-figures.sh"
# shellcheck source=scripts/bench-style.sh
. "$(dirname "$0")/bench-style.sh"
export LC_ALL=C.UTF-8
page=$1

# The demands are percentages of the locks' capacity, which is the top of the plot.
demands=(50 75 100 125 150 200)
capacity=2500 grid_step=500
width=880 height=400 margin=20
plot_left=80 plot_right=720 plot_top=84 plot_bottom=334

x_of() { # demand
    echo $((plot_left + ($1 - demands[0]) * (plot_right - plot_left) / (demands[-1] - demands[0])))
}

y_of() { # grants a second
    echo $((plot_bottom - $1 * (plot_bottom - plot_top) / capacity))
}

# The legend has fixed places, because two curves can end at the same point.
draw_curve() { # index, contender, colour, attributes of the line
    local points='' demand grants legend=$((plot_top + 16 + $1 * 26))
    for demand in "${demands[@]}"; do
        grants=$(cell "$page" 'grants/s in a surge' "$demand % demand" "$2")
        [ "$grants" = "$no_figure" ] || points+="$(x_of "$demand"),$(y_of "$grants") "
    done
    echo "<polyline points='${points% }' fill='none' stroke='$3' $4/>"
    echo "<path d='M$((plot_right + 20)) $legend h28' stroke='$3' $4/>"
    text $((plot_right + 56)) $((legend + 5)) "$2" "fill='$3'"
}

begin_chart $width $height $margin 'Grants a second as the demand rises' 'Higher is better. 50 locks on one server, with a timeout of 200 ms.'
for ((grants = 0; grants <= capacity; grants += grid_step)); do
    y=$(y_of $grants)
    echo "<path d='M$plot_left $y H$plot_right' stroke='$grid'/>"
    text $((plot_left - 12)) $((y + 5)) $grants "text-anchor='end' fill='$muted'"
done
for demand in "${demands[@]}"; do
    text "$(x_of "$demand")" $((plot_bottom + 22)) "$demand %" "text-anchor='middle' fill='$muted'"
done
text $(((plot_left + plot_right) / 2)) $((plot_bottom + 48)) 'Requests, as a share of what the locks can serve' "text-anchor='middle' fill='$muted'"
draw_curve 2 rslock "$rslock_colour" "stroke-width='3'"
draw_curve 1 quorlock "$quorlock_colour" "stroke-width='3'"
draw_curve 0 'ideal queue' "$foreground" "stroke-width='1.5' stroke-dasharray='6 5'"
echo '</svg>'
