//! The plan of the house, held to the table of rooms in `ARCHITECTURE.md`.
#![allow(clippy::unwrap_used)] // helpers are test code too

mod circles;
#[path = "../support/files.rs"]
mod files;
mod made_up;
mod mentions;
mod names;
mod rules;
mod snippets;
mod syntax;
mod tidy;

use std::{fs, path::Path};

#[test]
fn the_house_is_as_planned() {
    let root = Path::new(ROOT);
    let page = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let findings = rules::findings(&files::sources(&root.join("src")), &page);
    findings.iter().for_each(|finding| println!("{finding}"));
    assert!(findings.is_empty(), "{} findings", findings.len());
}

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
