//! `scripts/setup.sh` on a system that has no server, apt or micromamba.

use std::{
    fs,
    process::{Command, Output},
};

/// Shell functions that replace the system's programs. pip behaves as it does under Python 3.9.
const SYSTEM: &str = r#"
    command() { false; }
    uname() { echo Darwin; }
    python3() {
        case "$NETWORK $*" in
        *' --version') ;;
        down*) printf 'Network is unreachable\nNo matching distribution\n' >&2 && false ;;
        *' --python-version 3.11 --only-binary=:all:') ;;
        *' zipfile '*) mkdir "$5" && echo '#!/bin/sh' >"$5/valkey-server" ;;
        *) echo 'Requires-Python >=3.11' >&2 && false ;;
        esac
    }
"#;

/// Runs the script in an empty directory. `network` is `up` or `down`.
fn set_up(network: &str) -> Output {
    let root =
        std::env::temp_dir().join(format!("quorlock-setup-{network}-{}", std::process::id()));
    fs::create_dir_all(root.join("scripts")).unwrap();
    let script = root.join("scripts/setup.sh");
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/setup.sh"), &script).unwrap();
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!("{SYSTEM} . \"$0\"")).arg(script).env("NETWORK", network);
    let output = bash.output().unwrap();
    fs::remove_dir_all(root).unwrap();
    output
}

#[test]
fn server_is_fetched_with_an_older_python() {
    let output = set_up("up");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn failure_shows_its_cause_and_the_remedy() {
    let output = set_up("down");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for words in ["Network is unreachable", "brew install valkey"] {
        assert!(String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
    }
}
