//! The rules for dependencies between layers, and for what each layer must not use.

use std::collections::BTreeSet;

use crate::architecture::dependencies::{Dependency, dependencies};

/// Returns a message for each violation of the rules, sorted by file and line.
///
/// `files` are pairs of a path relative to `src/` and its contents. `layers` has the format of
/// [`LAYERS`](crate::architecture::LAYERS).
pub(crate) fn violations(files: &[(String, String)], layers: &[&str]) -> Vec<String> {
    let mut found = Violations::default();
    check_layers_match_files(files, layers, &mut found);
    let dependencies = dependencies(files);
    check_layer_order(&dependencies, layers, &mut found);
    check_forbidden_paths(&dependencies, &mut found);
    found.0.iter().map(|(file, line, message)| format!("{file}:{line}: {message}")).collect()
}

/// A sorted set of file, line and message.
#[derive(Default)]
struct Violations(BTreeSet<(String, usize, String)>);

impl Violations {
    fn add(&mut self, file: &str, line: usize, message: impl Into<String>) {
        self.0.insert((file.into(), line, message.into()));
    }
}

/// Returns `true` if `file` is in `layer`. A file's layer includes the directory of the same name.
fn contains(layer: &str, file: &str) -> bool {
    let directory = layer.trim_end_matches('/').trim_end_matches(".rs");
    file == layer || file.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

/// Checks that every file is in a layer, and that every layer has a file.
fn check_layers_match_files(files: &[(String, String)], layers: &[&str], found: &mut Violations) {
    for (file, _) in files {
        if !layers.iter().any(|layer| contains(layer, file)) {
            found.add(file, 1, "is in no layer");
        }
    }
    for layer in layers {
        if !files.iter().any(|(file, _)| contains(layer, file)) {
            found.add(layer, 1, "is listed in `LAYERS` but has no files");
        }
    }
}

/// Returns `true` if `file` is in a higher layer than `other`.
fn is_above(file: &str, other: &str, layers: &[&str]) -> bool {
    let index = |file: &str| layers.iter().position(|layer| contains(layer, file));
    index(file).is_some_and(|file| Some(file) < index(other))
}

/// Checks that no file depends on a higher layer, which also rules out cycles between layers.
///
/// Test code may use the public API and `testing` from any layer.
fn check_layer_order(dependencies: &[Dependency], layers: &[&str], found: &mut Violations) {
    for Dependency { file, line, item, defined_in, is_test, is_public } in dependencies {
        let Some(defined_in) = defined_in else {
            continue;
        };
        let is_exempt = *is_test && (*is_public || defined_in.starts_with("testing"));
        if is_above(defined_in, file, layers) && !is_exempt {
            let message = format!("uses `{item}` from {defined_in}, which is in a higher layer");
            found.add(file, *line, message);
        }
    }
}

/// Checks external and unresolved paths against [`FORBIDDEN`], including glob imports.
fn check_forbidden_paths(dependencies: &[Dependency], found: &mut Violations) {
    let external = dependencies.iter().filter(|dependency| dependency.defined_in.is_none());
    for Dependency { file, line, item, .. } in external {
        let is_used = |forbidden: &&str| {
            let (item, forbidden) = (format!("{item}::"), format!("{forbidden}::"));
            let glob = item.strip_suffix("*::");
            item.starts_with(&forbidden) || glob.is_some_and(|glob| forbidden.starts_with(glob))
        };
        for (directory, forbidden, reason) in FORBIDDEN {
            if file.starts_with(directory) && forbidden.iter().any(is_used) {
                found.add(file, *line, format!("uses `{item}`: {reason}"));
            }
        }
    }
}

/// Each entry is a directory in `src/`, the paths that its files must not use, and the reason.
///
/// The first entry catches paths within the crate that could not be resolved, which would otherwise
/// escape the layer check.
const FORBIDDEN: [(&str, &[&str], &str); 7] = [
    ("", &["crate", "self", "super"], "this test cannot resolve the path"),
    ("bin/", &["quorlock::internal"], "the binary may use only the public API"),
    (
        "redlock/",
        &["std::env", "std::process", "std::thread"],
        "the core is single-threaded and takes all input as arguments",
    ),
    ("redlock/", &["mio", "rustix", "std::fs", "std::net", "std::os"], "the core does no I/O"),
    (
        "redlock/",
        &["std::time::Instant", "std::time::SystemTime", "std::time::UNIX_EPOCH"],
        "the core takes the time as an argument",
    ),
    ("redlock/", &SYNC_PRIMITIVES, "the core shares no mutable state between threads"),
    (
        "redlock/",
        &["metrics", "metrics_024", "tracing"],
        "the core returns events, and higher layers record them",
    ),
];

const SYNC_PRIMITIVES: [&str; 10] = [
    "core::sync",
    "std::sync::Barrier",
    "std::sync::Condvar",
    "std::sync::LazyLock",
    "std::sync::Mutex",
    "std::sync::Once",
    "std::sync::OnceLock",
    "std::sync::RwLock",
    "std::sync::atomic",
    "std::sync::mpsc",
];
