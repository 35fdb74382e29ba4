//! Checks that `docs/faults.md` describes every fault once, and that `catalogue.txt` lists existing
//! tests for each.

use std::{fs, path::Path};

use crate::support::files::sources;

/// The prefix and number of the fault IDs in each group.
const GROUPS: [(char, usize); 7] =
    [('T', 20), ('R', 11), ('S', 28), ('C', 9), ('P', 16), ('I', 9), ('L', 23)];

/// An entry of `catalogue.txt`.
struct Fault {
    id: &'static str,
    /// Test names in the form `FILE::FUNCTION`.
    tests: Vec<&'static str>,
}

fn faults() -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let lines = include_str!("catalogue.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix("    ") {
            Some(test) => faults.last_mut().unwrap().tests.push(test),
            None => faults.push(Fault { id: line, tests: Vec::new() }),
        }
    }
    faults
}

#[track_caller]
fn assert_each_id_once(mut found: Vec<&str>) {
    let ids =
        GROUPS.iter().flat_map(|(letter, count)| (1..=*count).map(move |n| format!("{letter}{n}")));
    let mut missing: Vec<_> = ids.collect();
    missing.retain(|id| {
        let place = found.iter().position(|one| one == id);
        place.map(|place| found.remove(place)).is_none()
    });
    assert!(missing.is_empty(), "missing: {missing:?}");
    assert!(found.is_empty(), "repeated or unknown: {found:?}");
}

#[test]
fn every_fault_is_described_once() {
    let page = fs::read_to_string(Path::new(ROOT).join("docs/faults.md")).unwrap();
    let mut found = Vec::new();
    for line in page.lines().filter(|line| line.starts_with('|')) {
        let cells: Vec<_> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [ids, fault, behaviour] = cells[..] else { panic!("not three cells: {line}") };
        assert!(!fault.is_empty() && !behaviour.is_empty(), "{line}");
        if ids != "ID" && ids != "---" {
            found.extend(ids.split(", "));
        }
    }
    assert_each_id_once(found);
}

#[test]
fn every_fault_has_existing_tests() {
    let (faults, sources) = (faults(), sources(Path::new(ROOT)));
    assert_each_id_once(faults.iter().map(|fault| fault.id).collect());
    for Fault { id, tests } in faults {
        assert!(!tests.is_empty(), "{id} has no test");
        for test in tests {
            let (file, function) = test.split_once("::").unwrap();
            let source = sources.iter().find(|(path, _)| path == file);
            let exists = source.is_some_and(|(_, text)| text.contains(&format!("fn {function}(")));
            assert!(exists, "{id}: {test} does not exist");
        }
    }
}

/// Every test whose name starts with a fault's ID must be listed under that ID.
#[test]
fn every_fault_test_is_listed() {
    let faults = faults();
    for (path, text) in
        sources(Path::new(ROOT)).iter().filter(|(path, _)| path.starts_with("tests/faults"))
    {
        for function in text.lines().filter_map(|line| line.strip_prefix("fn ")) {
            let function = function.split('(').next().unwrap();
            let name = function.trim_start_matches("long_");
            let id = name.split('_').next().unwrap().to_uppercase();
            let Some(fault) = faults.iter().find(|fault| fault.id == id) else {
                continue;
            };
            let is_listed = fault.tests.contains(&format!("{path}::{function}").as_str());
            assert!(is_listed || !has_test(text, function), "{id} does not list {function}");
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
