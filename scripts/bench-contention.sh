#!/usr/bin/env bash
# Runs the contention benchmark, with PostgreSQL and etcd on loopback if they are among the contenders.
#
#   scripts/bench-contention.sh [cells=LIST] [contenders=LIST] [seconds=N]
#   scripts/bench-contention.sh build
#
# benches/peers/src/bin/contention/main.rs describes the arguments. The benchmark starts its own Redis nodes, because it
# pauses some of them. If a server cannot be installed, its contender is skipped and the report lists it.
# `build` only builds, and QUORLOCK_BENCH_IS_BUILT=1 only runs.
set -euo pipefail
cd "$(dirname "$0")/.."
export QUORLOCK_SERVER=${QUORLOCK_SERVER:-$(cat .tools/server 2>/dev/null || true)}
unset QUORLOCK_BENCH_POSTGRES QUORLOCK_BENCH_ETCD

target=target/packages

contenders=postgres,etcd
for argument in "$@"; do
    [[ $argument != contenders=* ]] || contenders=${argument#*=}
done

pids=()
directories=()

clean_up() {
    local pid
    for pid in "${pids[@]}"; do
        kill "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "${directories[@]}"
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# Prints the path of a server program after installing it if necessary. Fails if it is not available.
installed() { # name
    local program
    program=$(scripts/setup.sh "$1" | cut -f2)
    [ -x "$program" ] && echo "$program"
}

# Prints an unused TCP port from the 5,000 that begin at the given one.
free_port() { # first port
    local port
    while port=$(($1 + RANDOM % 5000)); grep -qs "$(printf ':%04X ' "$port")" /proc/net/tcp{,6}; do :; done
    echo "$port"
}

# Starts a server in the background and waits until its log shows that it is ready.
start() { # directory, log message, command...
    local directory=$1 ready=$2 pid
    shift 2
    (cd "$directory" && exec "$@") >"$directory/log" 2>&1 &
    pid=$!
    pids+=("$pid")
    for _ in {1..300}; do
        grep -qs "$ready" "$directory/log" && return
        kill -0 "$pid" 2>/dev/null || break
        sleep 0.1
    done
    cat "$directory/log" >&2
    return 1
}

start_postgres() { # program
    local directory port password run=(env)
    directory=$(mktemp -d)
    directories+=("$directory")
    port=$(free_port 10000)
    password=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
    echo "$password" >"$directory/password"
    # An unpacked package has its libraries beside it.
    [[ $1 == /usr/* ]] || run+=("LD_LIBRARY_PATH=${1%/postgresql/*}/$(uname -m)-linux-gnu")
    # PostgreSQL refuses to run as root.
    if [ "$(id -u)" = 0 ]; then
        chown -R nobody "$directory"
        run+=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups)
    fi
    (cd "$directory" && "${run[@]}" "${1%/*}/initdb" --pgdata=data --username=bench --pwfile=password \
        --auth=scram-sha-256 --no-locale --no-sync >/dev/null)
    start "$directory" 'ready to accept connections' "${run[@]}" "$1" -D data -p "$port" \
        -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c fsync=off
    export QUORLOCK_BENCH_POSTGRES="host=127.0.0.1 port=$port user=bench password=$password dbname=postgres"
}

# Starts one member without fsync, because the other servers do not wait for a disk either.
start_etcd() { # program
    local directory address peer
    directory=$(mktemp -d)
    directories+=("$directory")
    address=127.0.0.1:$(free_port 15000)
    peer=http://127.0.0.1:$(free_port 20000)
    start "$directory" 'serving insecure client requests\|serving client traffic' "$1" --data-dir data --unsafe-no-fsync \
        --listen-client-urls "http://$address" --advertise-client-urls "http://$address" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
    export QUORLOCK_BENCH_ETCD=$address
}

if [ -z "${QUORLOCK_BENCH_IS_BUILT:-}" ]; then
    cargo build --quiet --release --manifest-path benches/peers/Cargo.toml --target-dir "$target" --bin contention
fi
[ "$*" != build ] || exit 0

if [[ ,$contenders, == *,postgres,* ]] && program=$(installed postgres); then start_postgres "$program"; fi
if [[ ,$contenders, == *,etcd,* ]] && program=$(installed etcd); then start_etcd "$program"; fi
"$target/release/contention" "$@"
