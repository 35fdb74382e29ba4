//! Checks on the source tree: the layer order, a protocol core (`src/redlock/`) without I/O, and
//! the links and file references in the documentation.

mod conventions;
mod dependencies;
mod faults;
mod file_references;
mod links;
mod rule_tests;
mod rules;
mod syntax;

use std::path::Path;

use test_support::files::{self, ROOT};

/// The layers of `src/`, from highest to lowest. Each is a directory or a file.
///
/// A file may depend on its own layer and on lower ones. If several entries contain a file, it
/// belongs to the first. `ARCHITECTURE.md` describes what each layer does.
const LAYERS: &[&str] = &[
    "bin/quorlock/",
    "cli/",
    "manual/",
    "lib.rs",
    "testing/",
    "api/mod.rs",
    "api/sharded/",
    "inspect/mod.rs",
    "inspect/status/",
    "inspect/report/",
    "inspect/nodes/",
    "api/leader/",
    "api/locker/",
    "api/local/",
    "api/request/",
    "io/mod.rs",
    "io/service/",
    "io/driver/",
    "telemetry/",
    "callbacks.rs",
    "redlock/mod.rs",
    "redlock/engine/",
    "redlock/wait/",
    "redlock/keys/",
    "redlock/lease/",
    "redlock/quarantines.rs",
    "redlock/request.rs",
    "redlock/settings.rs",
    "redlock/cluster/",
    "redlock/connection/",
    "redlock/rules/",
    "redlock/wire/",
    "redlock/kind/",
    "redlock/quorum.rs",
    "redlock/util/",
    "config/",
    "types/",
    "error/",
    "text.rs",
];

#[test]
fn sources_follow_the_layer_rules() {
    let sources = files::sources(&Path::new(ROOT).join("src"));
    let violations = rules::violations(&sources, LAYERS);
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn process_control_knows_no_locks_and_has_no_import_cycle() {
    let mut uses = dependencies::dependencies(&files::sources(&Path::new(ROOT).join("src")));
    uses.retain(|it| it.file.starts_with("cli/job/"));
    let mut imports = Vec::new();
    for dependency in &uses {
        let target = dependency.defined_in.as_ref().unwrap_or(&dependency.item);
        let is_library = dependency.defined_in.is_some() && !target.starts_with("cli/");
        let knows_locks = is_library && target != "text.rs" || target.starts_with("cli/run/");
        assert!(!knows_locks, "{} uses {target}", dependency.file);
        if *target != dependency.file {
            imports.push((&dependency.file, target));
        }
    }
    assert!(imports.iter().any(|(_, target)| target.starts_with("cli/job/")));
    assert_no_cycle(imports);
}

/// The steps extend a type from `mod.rs`, so the imports of that file are left out.
#[test]
fn waiting_has_no_import_cycle() {
    let uses = dependencies::dependencies(&files::sources(&Path::new(ROOT).join("src")));
    let mut imports = Vec::new();
    for dependency in &uses {
        let file = &dependency.file;
        let is_part = file.starts_with("redlock/wait/") && !file.ends_with("mod.rs");
        if let Some(target) = &dependency.defined_in
            && is_part
            && target != file
        {
            imports.push((file, target));
        }
    }
    assert!(imports.iter().any(|(_, target)| *target == "redlock/wait/waiter.rs"));
    assert_no_cycle(imports);
}

/// Asserts that `imports`, each a file and one that it uses, contain no cycle.
#[track_caller]
fn assert_no_cycle(mut imports: Vec<(&String, &String)>) {
    // An import of a file that imports nothing is not part of a cycle.
    while let Some(leaf) =
        imports.iter().position(|(_, target)| imports.iter().all(|(file, _)| file != target))
    {
        imports.swap_remove(leaf);
    }
    assert!(imports.is_empty(), "{imports:#?}");
}
