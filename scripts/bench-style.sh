# shellcheck shell=bash disable=SC2034 # The charts use the colours.
# The style of the benchmarks' charts. A chart has its own background, so it suits light and dark pages.

background='#16181d' grid='#363b46' foreground='#e6e8ec' muted='#aab1bd'
quorlock_colour='#6cb6ff' rslock_colour='#f0a848'

text() { # x, y, content, attributes
    echo "<text x='$1' y='$2'${4:+ $4}>$3</text>"
}

# Prints the start of a chart, up to its headings.
begin_chart() { # width, height, margin, title, subtitle
    cat <<SVG
<svg xmlns='http://www.w3.org/2000/svg' width='$1' height='$2' viewBox='0 0 $1 $2'
 font-family='Helvetica, Arial, sans-serif' font-size='14' fill='$foreground'>
<title>$4</title>
<rect x='0.5' y='0.5' width='$(($1 - 1))' height='$(($2 - 1))' rx='8' fill='$background' stroke='$grid'/>
SVG
    text "$3" 32 "$4" "font-size='17' font-weight='bold'"
    text "$3" 56 "$5" "fill='$muted'"
}
