//! The version number, which must tell a changed product from the release.

use std::process::Command;

use crate::support::{Build, Cli};

#[test]
fn changed_product_has_a_higher_version_and_a_changelog_heading() {
    let is_changed = ["source/src", "source/lua"].into_iter().any(|directory| {
        let mut diff = Command::new("diff");
        diff.arg("-rq").args(Build::BOTH.map(|build| build.path(directory)));
        !diff.output().unwrap().status.success()
    });
    let [old, new] = Build::BOTH.map(version);
    assert!(
        new > old || new == old && !is_changed,
        "raise the version above {old:?} in Cargo.toml and every Cargo.lock"
    );

    // A date may follow the version.
    let heading = format!("## {}.{}.{} ", new[0], new[1], new[2]);
    let changelog = Build::Current.source("CHANGELOG.md");
    let has_heading = changelog.lines().any(|line| format!("{line} ").starts_with(&heading));
    assert!(has_heading, "CHANGELOG.md has no heading `{heading}`");
}

/// Returns the major, minor and patch numbers that `quorlock --version` prints.
fn version(build: Build) -> Vec<u64> {
    let output = Cli::new(build).stdout(&["--version"]);
    let version = output.trim_end().strip_prefix("quorlock ").expect("quorlock X.Y.Z");
    version.split('.').map(|part| part.parse().unwrap()).collect()
}
