//! Lists the files of the repository, for tests that inspect the source tree.

use std::{
    fs,
    path::{MAIN_SEPARATOR, Path},
};

/// The root of the repository.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Returns the sorted relative paths of all files under `root`, except Git data, build output and
/// downloaded tools.
pub fn paths(root: &Path) -> Vec<String> {
    let mut folders = vec![root.to_path_buf()];
    let mut paths = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if !path.is_dir() {
                paths.push(
                    path.strip_prefix(root).unwrap().to_str().unwrap().replace(MAIN_SEPARATOR, "/"),
                );
            } else if !FOREIGN.iter().any(|name| path.ends_with(name)) {
                folders.push(path);
            }
        }
    }
    paths.sort();
    paths
}

/// Returns the relative path and the text of each Rust file under `root`.
pub fn sources(root: &Path) -> Vec<(String, String)> {
    let mut paths = paths(root);
    paths.retain(|path| path.ends_with(".rs"));
    assert!(!paths.is_empty(), "{} has no sources", root.display());
    let texts: Vec<_> =
        paths.iter().map(|path| fs::read_to_string(root.join(path)).unwrap()).collect();
    paths.into_iter().zip(texts).collect()
}

const FOREIGN: [&str; 3] = [".git", ".tools", "target"];
