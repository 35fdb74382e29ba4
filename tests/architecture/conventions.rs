//! Source conventions that the compiler does not check.

use std::path::Path;

use crate::{ROOT, files::sources};

#[test]
fn every_file_has_a_module_doc() {
    for (path, text) in sources(Path::new(ROOT)) {
        assert!(text.starts_with("//! "), "{path} has no module doc");
    }
}

/// `make test-all` selects ignored tests by name, so one with another name would never run.
#[test]
fn tests_ignored_for_test_all_are_named_long() {
    for (path, text) in sources(Path::new(ROOT)) {
        for (attribute, function) in text.lines().map(str::trim).zip(text.lines().skip(1)) {
            let is_long = attribute.starts_with("#[ignore") && attribute.contains("test-all");
            let is_selected = path.ends_with("/long.rs") || function.contains("fn long_");
            assert!(!is_long || is_selected, "{path}: {function}");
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
