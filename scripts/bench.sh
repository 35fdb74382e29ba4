#!/usr/bin/env bash
# Runs the benchmarks, and writes BENCHMARKS.md and the README's figures from their results.
#
#   scripts/bench.sh [quick|build] [NAME]...
#
# A full run needs an idle machine. It takes about 20 minutes, without building. `quick` only shows that
# everything runs, and leaves its pages in target/bench/quick. `build` only builds and installs.
#
# With names, only those benchmarks run, and the others keep their results. A failed benchmark does not stop the others.
set -euo pipefail
cd "$(dirname "$0")/.."
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}
export CRITERION_HOME=$PWD/target/criterion

# Each benchmark, in the order of the page: its name, and the arguments of a quick and of a full run.
criterion='--bench --nresamples 1000 --warm-up-time'
benchmarks="service|--test|
peers|--test|
latency|--test|
contention|seconds=0.6|
cost|seconds=0.3|
surge|seconds=0.3|
throughput|--test|
engine|$criterion 0.05 --measurement-time 0.1|$criterion 0.5 --measurement-time 1
resp|$criterion 0.05 --measurement-time 0.1|$criterion 0.2 --measurement-time 0.5"
mapfile -t all < <(cut -d'|' -f1 <<<"$benchmarks")
# The microbenchmarks are not on the page, and run only by name.
mapfile -t published < <(printf '%s\n' "${all[@]}" | grep -vxE 'engine|resp')

mode=full
names=()
for argument in "$@"; do
    if [[ $argument =~ ^(quick|full|build)$ ]]; then
        mode=$argument
    elif [[ " ${all[*]} " == *" $argument "* ]]; then
        names+=("$argument")
    else
        echo "unknown benchmark $argument; expected one of: ${all[*]}" >&2
        exit 64
    fi
done
[ ${#names[@]} != 0 ] || names=("${published[@]}")
results=target/bench/$mode

declare -A programs=([contention]=scripts/bench-contention.sh)

build() { # name, cargo arguments...
    local messages
    messages=$(cargo build --quiet --release --message-format=json-render-diagnostics "${@:2}")
    programs[$1]=$(sed -n "s|.*\"executable\":\"\([^\"]*/$1\(-[0-9a-f]*\)\?\)\".*|\1|p" <<<"$messages")
}

# Ends the script if a rival is missing, because its rows would be too. A quick run continues without them.
require() { # name, path
    [ -e "$2" ] || [ "$mode" = quick ] || { echo "$1 could not be installed" >&2 && exit 1; }
}

# Nothing is measured until everything is built. The programs then run without cargo, which could rebuild them.
commit=$(git log -1 --format=%h -- src lua)$([ -z "$(git status --porcelain src lua)" ] || echo ' with changes')
peers_package=(--manifest-path benches/peers/Cargo.toml --target-dir target/packages)
for name in "${names[@]}"; do
    echo "== building $name" >&2
    case $name in
    service | cost | surge) build "$name" "${peers_package[@]}" --bin "$name" ;;
    peers)
        scripts/peers.sh
        require node-redlock target/peers/node/node_modules/redlock
        require 'Pottery and redlock-py' target/peers/python/bin/python
        build peers "${peers_package[@]}" --bin peers
        ;;
    contention)
        for server in postgres etcd; do require $server "$(scripts/setup.sh $server | cut -f2)"; done
        scripts/bench-contention.sh build
        ;;
    resp) build resp "${peers_package[@]}" --bench resp ;;
    *) build "$name" --features tokio,tls-ring --bench "$name" ;;
    esac
done
[ "$mode" != build ] || exit 0

# Runs one benchmark. The timeout ends a hung benchmark together with its servers.
run() { # name, arguments...
    QUORLOCK_BENCH_IS_BUILT=1 timeout --kill-after=10 1500 "${programs[$1]}" "${@:2}" </dev/null > >(tee "$results/$1.log") 2>&1 &
    running=$!
    wait "$running"
}
trap 'kill "${running:-}" 2>/dev/null || true; exit 130' INT TERM HUP

mkdir -p "$results"
for name in "${names[@]}"; do rm -f "target/bench/$name.md" "$results/$name".*; done
failed=()
times=
for name in "${names[@]}"; do
    IFS='|' read -r _ quick full < <(grep "^$name|" <<<"$benchmarks")
    if [ "$mode" = quick ]; then read -ra arguments <<<"$quick"; else read -ra arguments <<<"$full"; fi
    printf '\n== %s\n' "$name" >&2
    started=$SECONDS result=
    run "$name" "${arguments[@]}" || { result=", FAILED with status $?" && failed+=("$name"); }
    times+="== $name: $((SECONDS - started)) s$result"$'\n'
    # Moving the section keeps a run outside this script from replacing it.
    [ ! -e "target/bench/$name.md" ] || mv "target/bench/$name.md" "$results"
    echo "$commit" >"$results/$name.commit"
done
printf '\n%s' "$times" >&2

[ ${#failed[@]} = 0 ] || echo "to repeat what failed: scripts/bench.sh $mode ${failed[*]}" >&2
scripts/bench-page.sh "$mode" "$commit" "${published[@]}"
[ ${#failed[@]} = 0 ]
