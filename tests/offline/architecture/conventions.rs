//! Source conventions that the compiler does not check.

use std::path::Path;

use test_support::files::{ROOT, sources};

#[test]
fn every_file_has_a_module_doc() {
    for (path, text) in sources(Path::new(ROOT)) {
        assert!(text.starts_with("//! "), "{path} has no module doc");
    }
}

/// Each `make` target selects its ignored tests by name, so one with another name would never run.
#[test]
fn every_ignored_test_is_run_by_the_target_that_it_names() {
    for (path, text) in sources(Path::new(ROOT)) {
        let lines: Vec<_> = text.lines().map(str::trim).collect();
        for (attribute, function) in lines.iter().zip(&lines[1..]) {
            let is_conditional =
                attribute.starts_with("#[cfg_attr") && attribute.contains("ignore");
            if !attribute.starts_with("#[ignore") && !is_conditional {
                continue;
            }
            let is_selected = match attribute.split('`').nth(1) {
                Some("make test-all") => {
                    path.ends_with("/long.rs") || function.starts_with("fn long_")
                }
                Some("make search") => path.contains("_model/"),
                Some("make replay") => function.starts_with("fn replay()"),
                Some("make soak") => function.starts_with("fn soak()"),
                Some("make mutants") => {
                    path.starts_with("tests/mutants/") || path.ends_with("/sim/mutation.rs")
                }
                _ => false,
            };
            assert!(is_selected, "{path}: no target runs {function}");
        }
    }
}

#[test]
fn sources_have_no_todo_markers() {
    for (path, text) in sources(Path::new(ROOT)) {
        for (number, line) in text.lines().enumerate() {
            let marked = ["TO", "FIX"]
                .iter()
                .zip(["DO", "ME"])
                .any(|(a, b)| line.contains(&format!("{a}{b}")));
            assert!(!marked, "{path}:{}: {line}", number + 1);
        }
    }
}
