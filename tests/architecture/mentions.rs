//! What pages and comments say of files: each that they name is there.

use std::{fs, path::Path};

use crate::{ROOT, files};

#[test]
fn every_file_that_is_named_is_there() {
    let root = Path::new(ROOT);
    let paths = files::paths(root);
    let pages = paths.iter().filter(|path| path.ends_with(".md"));
    let mut texts: Vec<_> =
        pages.map(|path| (path.clone(), fs::read_to_string(root.join(path)).unwrap())).collect();
    texts.extend(files::sources(root).into_iter().map(|(path, text)| (path, comments(&text))));
    let gone: Vec<_> = texts.iter().flat_map(|(path, text)| gone(path, text, &paths)).collect();
    assert!(gone.is_empty(), "\n{}", gone.join("\n"));
}

#[test]
fn every_example_is_on_the_page_of_examples() {
    let folder = Path::new(ROOT).join("examples");
    let page = fs::read_to_string(folder.join("README.md")).unwrap();
    for path in files::paths(&folder).iter().filter(|path| *path != "README.md") {
        let name = path.split('/').next().unwrap();
        assert!(page.contains(&format!("]({name}")), "examples/README.md lacks {name}");
    }
}

#[test]
fn a_file_that_is_gone_is_found() {
    let paths = ["src/words/time.rs".to_owned()];
    let found = |text| gone("a.md", text, &paths);
    let there =
        "`words`, `words/`, `time.rs::now`, [time](../src/words/time.rs#now), `SET`, `/proc`";
    assert_eq!(found(there), [""; 0]);
    assert_eq!(found("\n`words/clock.rs`"), ["a.md:2: words/clock.rs is gone"]);
    assert_eq!(found("`times/`"), ["a.md:1: times/ is gone"]);
    assert_eq!(found("[words](../words.md)"), ["a.md:1: words.md is gone"]);
}

/// Every line without what is no comment.
fn comments(text: &str) -> String {
    let comments =
        text.lines().map(|line| line.split_once("//").map_or("", |(_, comment)| comment));
    comments.collect::<Vec<_>>().join("\n")
}

fn gone(page: &str, text: &str, paths: &[String]) -> Vec<String> {
    let is_there = |name: &str| {
        let name = format!("/{}/", name.trim_end_matches('/'));
        paths.iter().any(|path| format!("/{path}/").contains(&name))
    };
    let mut gone = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let code = line.split('`').skip(1).step_by(2);
        let links = line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        let names = code.chain(links).filter_map(|name| name.split("::").next());
        let names = names.map(|name| name.trim_start_matches("../")).filter(|name| is_path(name));
        let names = names.filter(|name| !ELSEWHERE.contains(name) && !is_there(name));
        gone.extend(names.map(|name| format!("{page}:{number}: {name} is gone")));
    }
    gone
}

/// Whether it looks like one within the tree.
fn is_path(name: &str) -> bool {
    let is_plain = name.chars().all(|char| char.is_ascii_alphanumeric() || "/._-".contains(char));
    let has_ending =
        ENDINGS.iter().any(|ending| name.len() > ending.len() && name.ends_with(ending));
    is_plain && !name.starts_with('/') && (name.contains('/') || has_ending)
}

const ENDINGS: [&str; 5] = [".lua", ".md", ".rs", ".sh", ".toml"];

/// What is fetched or built, and a prefix of keys.
const ELSEWHERE: [&str; 3] = [".tools/", "locks/", "target/peers"];
