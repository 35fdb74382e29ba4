#!/usr/bin/env bash
# Installs the command and adds the library as a user would, outside the checkout, and takes a lock
# with each. The sources are the packaged crate, and a clone and a git URL of the last commit. The
# commands for the last two are read from README.md.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
scripts/setup.sh
server=${QUORLOCK_SERVER:-$(cat .tools/server)}
work=$(mktemp -d)
server_pid=
trap '[ -z "$server_pid" ] || { kill "$server_pid" && wait; }; rm -rf "$work"' EXIT

# The builds share their dependencies, and are not optimized.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/release-check}/install
export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_DEBUG=false
export QUORLOCK_NODES=unix:$work/socket QUORLOCK_NODE_TIMEOUT=10s

fail() {
    echo "install-check: $*" >&2
    exit 1
}

# Runs the README's `cargo SUBCOMMAND --git "$QUORLOCK_GIT" ...` line.
readme_command() { # subcommand
    local line
    line=$(sed -n "s/^\\$ \(cargo $1 --git [^#]*\).*/\1/p" "$root/README.md")
    [ -n "$line" ] || fail "README.md has no line for cargo $1 --git"
    QUORLOCK_GIT=file://$root bash -euc "$line"
}

# Runs the README's block of commands for a clone, in a new one.
readme_clone_commands() {
    local block
    block=$(sed -n '/^\$ cargo install --path/,/^```/s/^\$ //p' "$root/README.md")
    [ -n "$block" ] || fail "README.md has no block with cargo install --path"
    git clone --quiet "$root" "$work/clone"
    (cd "$work/clone" && bash -euc "$block")
}

check_links() { # unpacked crate
    local target
    while read -r target; do
        [ -e "$1/$target" ] || fail "README.md links to $target, which is not in the package"
    done < <(grep -o ']([^)#]*' "$1/README.md" | cut -c3- | grep -vE '^(http|$)')
}

check_command() { # installation root
    local command=$1/bin/quorlock status=0
    # The inner command must find the lock taken.
    "$command" run --wait 30 installed -- \
        env -u QUORLOCK_TOKEN "$command" run --no-wait -E 99 installed -- true || status=$?
    [ $status = 99 ] || fail "$command did not hold the lock (exit status $status)"
}

check_library() { # name of a new package, command that adds the dependency...
    cargo new --vcs none "$work/$1"
    cd "$work/$1"
    shift
    "$@"
    check_package
}

# Takes a lock from the package in the current directory.
check_package() {
    cat >src/main.rs <<'RUST'
use std::{env, error::Error, time::Duration};

fn main() -> Result<(), Box<dyn Error>> {
    let builder = quorlock::Builder::new().node(env::var("QUORLOCK_NODES")?);
    let locker = builder.node_timeout(Duration::from_secs(10)).connect()?;
    let guard = locker.lock("added").acquire()?;
    assert!(locker.lock("added").try_acquire().is_err_and(|error| error.is_contended()));
    Ok(guard.release()?)
}
RUST
    cargo run --release
}

"$server" --port 0 --unixsocket "$work/socket" --dir "$work" --save '' --logfile log &
server_pid=$!

rm -f "$CARGO_TARGET_DIR"/package/quorlock-*.crate
cargo package --allow-dirty --no-verify
mkdir "$work/crate"
tar -xzf "$CARGO_TARGET_DIR"/package/quorlock-*.crate -C "$work/crate" --strip-components 1
cd "$work"

check_links crate
cargo install --path crate --features cli --locked --root from-package
check_command from-package
check_library package-user cargo add --path "$work/crate"

cd "$work"
CARGO_INSTALL_ROOT=$work/from-git readme_command install
check_command from-git
check_library git-user readme_command add

cd "$work"
CARGO_INSTALL_ROOT=$work/from-clone readme_clone_commands
check_command from-clone
cd hello
check_package
echo 'install-check: the command and the library work from the package, from git and from a clone'
