#!/usr/bin/env bash
# Runs the last release's tests of the library and the command against the working tree's code.
#
#   scripts/released-tests.sh [TEST FILTER]...
#
# Each test must pass, unless tests/compat/test-exceptions.txt lists it.
set -euo pipefail
cd "$(dirname "$0")/.."
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target/release-check}
export CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
work=$CARGO_TARGET_DIR/released-tests
tree=$work/tree
# Cargo would take the copy for the working tree if they shared a target directory.
CARGO_TARGET_DIR=$work/cargo
list=$PWD/tests/compat/test-exceptions.txt
release=$(cat tests/compat/release.txt)

die() { printf 'released-tests: %s\n' "$*" >&2 && exit 1; }

omitted_modules() { sed -n 's/^omit //p' "$list"; }

require_reasons() {
    awk '/^ +[^ ]/ { entry = ""; next }
        entry != "" { exit }
        /^[^#]/ { entry = $0 }
        END { if (entry != "") { print entry; exit 1 } }' "$list" || die "this entry needs a reason"
}

# Combines the release's tests and pages with the current code. The helpers in tests/support use
# internals, so they count as code.
assemble() {
    local path parent
    rm -rf "$tree" && mkdir -p "$tree"
    git archive "$release" | tar -x -m -C "$tree"
    for path in Cargo.lock Cargo.toml lua src tests/support; do
        rm -r "${tree:?}/$path"
        cp -R "$path" "$tree/$path"
    done
    ln -s "$PWD/.tools" "$tree/.tools"
    for path in $(omitted_modules); do
        parent=$tree/tests/${path%/*}/mod.rs
        [ -e "$parent" ] || parent=${parent%/*}/main.rs
        grep -qx "mod ${path##*/};" "$parent" || die "$release has no module $path"
        sed -i.orig "/^mod ${path##*/};/d" "$parent"
    done
}

# Prints a line with `passed` or `failed` and the name for each test in a JUnit report.
outcomes() { # report
    awk -F '"' '/<testcase name=/ { sub(/.*::/, "", $4); test = $4 "::" $2; seen[test] = "passed" }
        /^ *<(failure|error)[ >\/]/ { seen[test] = "failed" }
        END { for (test in seen) print seen[test], test }' "$1"
}

# Prints each test whose outcome disagrees with the list.
disagreements() { # report, number of filters
    { grep -E '^(fails|races) ' "$list" || true; outcomes "$1"; } | awk -v filters="$2" '
        $1 == "fails" || $1 == "races" { listed[$2] = $1; next }
        $1 == "failed" && !($2 in listed) { print "failed: " $2 }
        $1 == "passed" && listed[$2] == "fails" { print "listed, but passed: " $2 }
        { delete listed[$2] }
        END { if (!filters) for (test in listed) print "listed, but not run: " test }' | sort
}

require_reasons
scripts/setup.sh
scripts/setup.sh tools nextest valkey redis5
# shellcheck source=scripts/results.sh
source scripts/results.sh
assemble
cd "$tree"
# nextest exits with 100 if it has run the tests and some have failed.
nextest report.xml default --all-features --test servers --test cli "$@" || [ $? = 100 ]
summarize report.xml
problems=$(disagreements report.xml $#)
[ -z "$problems" ] || die "the tests of $release disagree with $list:"$'\n'"$problems"
echo "every failure is listed"
