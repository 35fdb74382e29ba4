#!/usr/bin/env bash
# Prints the README with the figures of a benchmark page.
#
#   scripts/bench-readme.sh BENCHMARKS.md <README.md
#
# Each figure follows a comment with its name, as in `<!--rslock-mean-->63.7`. The comment must not start a line, because Markdown
# would treat the whole line as HTML.
set -euo pipefail
# shellcheck source=scripts/bench-figures.sh
. "$(dirname "$0")/bench-figures.sh"
export LC_ALL=C.UTF-8
page=$1
readme=$(cat)

replace() { # name, table, row, column
    local marker="<!--$1-->" figure
    [[ $readme == *"$marker"* ]] || { echo "the README has no $marker" >&2 && exit 1; }
    figure=$(cell "$page" "$2" "$3" "$4")
    readme=$(sed -E "s/$marker(-?[0-9]+(\.[0-9]+)?|$no_figure)?/$marker$figure/g" <<<"$readme")
}

for contender in quorlock rslock; do
    replace "$contender-mean" 'half load' "$contender" 'mean wait (ms)'
    replace "$contender-p99" 'half load' "$contender" 'p99 (ms)'
    replace "$contender-server-cpu" 'server CPU per grant (µs)' '50 × 1, one lock, 2 ms' "$contender"
    replace "$contender-surge-cpu" 'server CPU in a surge (% of a core)' '200 % demand' "$contender"
done
# The chart's healthy node has the same rate.
for contender in default rslock; do
    replace "$contender-median" 'acquire (ms)' '1 node, 200/s: median' "$contender"
    replace "$contender-cpu" 'client CPU per pair (µs)' '1 node, 200/s' "$contender"
done
printf '%s\n' "$readme"
