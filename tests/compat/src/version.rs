//! The version number, which must tell a changed product from every release.

use std::{collections::BTreeMap, ffi::OsString, fs, path::Path};

use crate::support::{Build, Cli};

#[test]
fn version_rises_with_the_product() {
    let current = Build::current();
    let new = version(current);
    for release in Build::releases(1) {
        let old = version(release);
        let files = |build: &Build, directory| read(&build.path("source").join(directory));
        if ["src", "lua"].into_iter().all(|it| files(release, it) == files(current, it)) {
            assert!(new >= old, "version {new:?} is lower than {old:?} of {release}");
        } else {
            assert!(
                new > old,
                "src/ or lua/ has changed since {release}; raise the version above {old:?} in \
                 Cargo.toml and every Cargo.lock, and add its heading to CHANGELOG.md"
            );
        }
    }
}

/// A date may follow the version in the heading.
#[test]
fn changelog_has_a_heading_for_the_current_version() {
    let version = version(Build::current()).map(|part| part.to_string()).join(".");
    let changelog = Build::current().source("CHANGELOG.md");
    let mut headings = changelog.lines().filter_map(|it| it.strip_prefix("## ")?.split(' ').next());
    assert!(headings.any(|it| it == version), "CHANGELOG.md has no heading `## {version}`");
}

/// Returns the major, minor and patch numbers that `quorlock --version` prints.
fn version(build: &Build) -> [u64; 3] {
    let output = Cli::new(build).stdout(&["--version"]);
    let parse = || {
        let parts = output.trim_end().strip_prefix("quorlock ")?.split('.');
        parts.map(|part| part.parse().ok()).collect::<Option<Vec<_>>>()?.try_into().ok()
    };
    parse().unwrap_or_else(|| panic!("{build} prints {output:?}, not `quorlock X.Y.Z`"))
}

#[derive(PartialEq)]
enum Entry {
    Absent,
    File(Vec<u8>),
    Directory(BTreeMap<OsString, Entry>),
}

/// Reads a file, or a directory with everything below it.
fn read(path: &Path) -> Entry {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap().map(Result::unwrap);
        Entry::Directory(entries.map(|it| (it.file_name(), read(&it.path()))).collect())
    } else if path.exists() {
        Entry::File(fs::read(path).unwrap())
    } else {
        Entry::Absent
    }
}
