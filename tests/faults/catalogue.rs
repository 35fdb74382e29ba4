//! Checks that `docs/faults.md` has every row exactly once and matches the tests.

use std::{fs, path::Path};

use crate::support::files::sources;

/// The title, row prefix and row count of each section.
const SECTIONS: [(&str, char, usize); 7] = [
    ("Connect and transport", 'T', 20),
    ("Replies and protocol", 'R', 11),
    ("Server state", 'S', 28),
    ("Crash, restart, time on the server", 'C', 9),
    ("The client process", 'P', 16),
    ("Configuration and identity", 'I', 9),
    ("Inputs and load", 'L', 22),
];

/// The prefix of a cell that explains why a row has no test.
const NOT_PRODUCED: &str = "not produced: ";

struct Row {
    section: String,
    name: String,
    /// The contents of the last cell.
    tests: String,
}

fn rows() -> Vec<Row> {
    let text = fs::read_to_string(Path::new(ROOT).join("docs/faults.md")).unwrap();
    let mut section = String::new();
    let mut rows = Vec::new();
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title.into();
        }
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        if !line.starts_with('|') || cells[0] == "row" || cells[0].starts_with('-') {
            continue;
        }
        let [name, fault, does, tests] = cells[..] else { panic!("not four cells: {line}") };
        assert!(!fault.is_empty() && !tests.is_empty(), "{line}");
        assert!(!does.is_empty() || tests.starts_with(NOT_PRODUCED), "{line}");
        rows.push(Row { section: section.clone(), name: name.into(), tests: tests.into() });
    }
    rows
}

#[test]
fn every_row_appears_once_in_its_section() {
    let mut found: Vec<_> = rows().into_iter().map(|row| (row.section, row.name)).collect();
    let mut expected: Vec<(String, String)> = Vec::new();
    for (title, letter, count) in SECTIONS {
        expected.extend((1..=count).map(|number| (title.into(), format!("{letter}{number}"))));
    }
    expected.retain(|row| {
        let place = found.iter().position(|one| one == row);
        place.map(|place| found.remove(place)).is_none()
    });
    assert!(expected.is_empty(), "missing: {expected:?}");
    assert!(found.is_empty(), "twice, or unknown: {found:?}");
}

/// A row without tests must give the reason.
#[test]
fn every_listed_test_exists() {
    let sources = sources(Path::new(ROOT));
    for Row { name, tests, .. } in rows() {
        if tests.starts_with(NOT_PRODUCED) {
            continue;
        }
        let named: Vec<_> = tests.split('`').skip(1).step_by(2).collect();
        assert!(!named.is_empty(), "{name} names no test: {tests}");
        for test in named {
            let (file, function) = test.split_once("::").unwrap();
            let mut files = sources.iter().filter(|(path, _)| path.ends_with(file));
            let (Some((_, text)), None) = (files.next(), files.next()) else {
                panic!("{name}: {file} is not one file");
            };
            assert!(text.contains(&format!("fn {function}(")), "{name}: {test} is not there");
        }
    }
}

/// Every test whose name starts with a row ID must appear in that row.
#[test]
fn every_fault_test_is_listed_in_its_row() {
    let rows = rows();
    for (path, text) in
        sources(Path::new(ROOT)).iter().filter(|(path, _)| path.starts_with("tests/faults"))
    {
        for function in text.lines().filter_map(|line| line.strip_prefix("fn ")) {
            let function = function.split('(').next().unwrap();
            let name = function.trim_start_matches("long_");
            let row = name.split('_').next().unwrap().to_uppercase();
            let Some(row) = rows.iter().find(|known| known.name == row) else {
                continue;
            };
            let named = row.tests.contains(&format!("`{path}::{function}`"));
            assert!(named || !has_test(text, function), "{} does not name {function}", row.name);
        }
    }
}

fn has_test(text: &str, function: &str) -> bool {
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    let it = format!("fn {function}(");
    let Some(place) = lines.iter().position(|line| line.starts_with(&it)) else {
        return false;
    };
    let attributes = lines[..place].iter().rev().take_while(|line| line.starts_with("#["));
    attributes.into_iter().any(|line| *line == "#[test]")
}

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
