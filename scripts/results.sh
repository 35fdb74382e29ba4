# shellcheck shell=bash
# Functions that run tests and summarize their results. Other scripts source this file.
#
# A result file is either nextest's JUnit report or the output of `cargo test -- --show-output`.
# Neither runner knows that a test skipped itself: such a test prints `skipped: REASON` and passes.

export PATH=$PATH:$PWD/.tools/bin
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}

# nextest handles Ctrl-C and exits normally, after which the next step would start.
trap 'exit 130' INT

# The linters' build directory. Cargo locks a directory, so builds in one cannot overlap.
# shellcheck disable=SC2034 # used by the scripts that source this file
lint_directory=$PWD/target/lint

# Restores default signal handling for a command. Background jobs and `nohup` ignore some signals,
# and the signal tests would inherit that.
with_default_signals() {
    if env --default-signal true 2>/dev/null; then env --default-signal "$@"; else "$@"; fi
}

nextest() { # result file, nextest profile, arguments...
    local result=$1 profile=$2 status=0
    local report=target/nextest/$profile/junit.xml
    shift 2
    rm -f "$report"
    with_default_signals cargo nextest run --profile "$profile" "$@" || status=$?
    [ ! -e "$report" ] || mv "$report" "$result"
    return $status
}

# Writes a command's output to a result file, and prints it only if the command fails.
logged() { # result file, command...
    local result=$1
    shift
    with_default_signals "$@" >"$result" 2>&1 </dev/null && return
    cat "$result"
    return 1
}

# Lists the skipped tests, each with its first reason.
skips() { # result file...
    awk '/<testcase name=/ { split($0, quoted, "\""); test = quoted[2] }
        /^---- .* stdout ----$/ { test = $2 }
        test != "" && sub(/.*skipped: /, "") { gsub(/&apos;/, "\047"); print test ": " $0; test = "" }' "$@"
}

totals() { # result file...
    awk -v skipped="$(skips "$@" | wc -l)" '
        function attribute(name, rest) { rest = $0; sub(".* " name "=\"", "", rest); return rest + 0 }
        /^<testsuites / {
            failures = attribute("failures") + attribute("errors")
            passed += attribute("tests") - failures
            failed += failures
        }
        FILENAME !~ /\.xml$/ && /^test result: / { passed += $4; failed += $6 }
        END { printf "%d passed, %d failed, %d skipped\n", passed - skipped, failed, skipped }' "$@"
}

# Whether `make setup-all` has installed the programs that only some tests need.
has_all_programs=true

# Prints the skipped tests and the totals. In CI as root, fails if a test lacked a program that
# scripts/setup.sh should have installed.
summarize() { # result file...
    local skipped status=0
    skipped=$(skips "$@")
    [ -z "$skipped" ] || printf '\nskipped:\n%s\n' "$skipped"
    if grep -qE 'is missing|there is no ' <<<"$skipped"; then
        if [ "$has_all_programs" = false ]; then
            printf '\n"make test-all" installs the missing programs\n'
        elif [ "${CI:-}" = true ] && [ "$(id -u)" = 0 ]; then
            printf '\nscripts/setup.sh should have installed what is missing\n'
            status=1
        fi
    fi
    printf '\n%s\n' "$(totals "$@")"
    return $status
}

failed_steps=()

# Runs one step. A failure is recorded, and later steps still run.
step() { # command...
    local started=$SECONDS
    printf '\n== %s\n' "$*"
    "$@" || failed_steps+=("$*")
    printf '   %s s\n' $((SECONDS - started))
}

# The log file of each background command, by its process ID.
background_logs=()

# Starts a command whose output and status `wait_for_background` reports.
start_in_background() { # log file, command...
    with_default_signals "${@:2}" >"$1" 2>&1 </dev/null &
    background_logs[$!]=$1
}

wait_for_background() {
    local pid status=0
    for pid in "${!background_logs[@]}"; do
        wait "$pid" || status=$?
        cat "${background_logs[pid]}"
    done
    background_logs=()
    return $status
}

# Prints the failed steps, and fails if there are any.
report_failed_steps() {
    [ ${#failed_steps[@]} = 0 ] && return
    printf 'FAILED: %s\n' "${failed_steps[@]}"
    return 1
}

# Prints the summary and the failed steps, and fails if there are any.
finish() { # result file...
    summarize "$@" || failed_steps+=(setup)
    report_failed_steps
}
