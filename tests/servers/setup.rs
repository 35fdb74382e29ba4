//! `scripts/setup.sh` on a system that has no server, apt or micromamba.

use std::{fs, process::Command};

/// Runs the script in an empty directory, on `system`, and returns its error message.
fn failure_on(system: &str) -> String {
    let root = std::env::temp_dir().join(format!("quorlock-setup-{system}-{}", std::process::id()));
    fs::create_dir_all(root.join("scripts")).unwrap();
    let script = root.join("scripts/setup.sh");
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/setup.sh"), &script).unwrap();
    let stubs = format!("command() {{ false; }}; uname() {{ echo {system}; }}");
    let mut bash = Command::new("bash");
    let output = bash.arg("-c").arg(format!("{stubs}; . \"$0\"")).arg(script).output().unwrap();
    fs::remove_dir_all(root).unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn failure_names_the_package_to_install() {
    for (system, remedy) in [("Linux", "package redis-server"), ("Darwin", "brew install valkey")] {
        let message = failure_on(system);
        assert!(message.contains(remedy), "{message}");
    }
}
