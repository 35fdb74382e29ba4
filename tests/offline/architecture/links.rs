//! Checks that relative links and their anchors resolve, in Markdown pages and in rustdoc.

use std::{collections::BTreeMap, path::Path};

use test_support::{
    files::{self, ROOT},
    markdown::Page,
};

#[test]
fn every_relative_link_resolves() {
    let broken = broken_links(&Page::all(), &files::paths(Path::new(ROOT)));
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

/// rustdoc checks that the module exists, but not the anchor.
#[test]
fn every_anchor_into_the_manual_resolves() {
    for (path, text) in files::sources(&Path::new(ROOT).join("src")) {
        let targets = text.split("(crate::manual::").skip(1).filter_map(|it| it.split(')').next());
        for (module, anchor) in targets.filter_map(|target| target.split_once('#')) {
            let page = Page::read(&format!("src/manual/{}.md", module.replace('_', "-")));
            assert!(page.anchors().iter().any(|it| it == anchor), "{path}: {module}#{anchor}");
        }
    }
}

/// A link to a file would be dead in rustdoc, so `links.md` must redefine it.
#[test]
fn manual_links_have_the_same_target_in_rustdoc() {
    let overrides = Page::read("src/manual/links.md");
    let overrides: BTreeMap<_, _> = overrides.definitions().collect();
    let pages = Page::all();
    for page in pages.iter().filter(|page| page.path.starts_with("src/manual/")) {
        let definitions: Vec<_> = page.definitions().filter(|it| is_file(it.1)).collect();
        for (label, target) in &definitions {
            let item = overrides.get(label);
            let item = item.unwrap_or_else(|| panic!("links.md lacks [{label}] of {}", page.path));
            if let Some((name, anchor)) = target.split_once(".md") {
                assert_eq!(*item, format!("crate::manual::{}{anchor}", name.replace('-', "_")));
            }
        }
        for (line, target) in page.links().iter().filter(|it| is_file(&it.1)) {
            let is_defined = definitions.iter().any(|it| it.1 == target);
            assert!(is_defined, "{}:{line}: the inline link is dead in rustdoc", page.path);
        }
    }
}

#[test]
fn broken_links_are_reported() {
    let found = |text: &str| {
        let other =
            Page::parse("b.md", "# The `run` command?\n## Limits\n## Limits\n```\n# Code\n```");
        let paths = ["b.md", "docs/a.md", "src/lib.rs"].map(String::from);
        broken_links(&[Page::parse("docs/a.md", text), other], &paths)
    };
    let valid = "# Top\n[a](#top) [`b`](../b.md#the-run-command) [c](../b.md#limits-1) [d](../src/)
[e](https://example.com/x.md) [f](crate::Locker) `[g](code)`\n```\n[h](code)\n```";
    assert_eq!(found(valid), [""; 0]);
    for target in ["b.md", "../../b.md", "#top", "../b.md#code", "../b.md#limits-2", "../sr"] {
        let expected = [format!("docs/a.md:2: {target} does not resolve")];
        assert_eq!(found(&format!("\n![text]({target})")), expected);
        assert_eq!(found(&format!("\n[label]: {target}")), expected);
    }
}

fn broken_links(pages: &[Page], paths: &[String]) -> Vec<String> {
    let mut broken = Vec::new();
    for page in pages {
        // URLs and rustdoc paths contain a colon.
        for (line, target) in page.links().iter().filter(|(_, target)| !target.contains(':')) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let resolves = resolve(&page.path, file).is_some_and(|path| {
                let linked = pages.iter().find(|page| page.path == path);
                match linked.filter(|_| !anchor.is_empty()) {
                    Some(linked) => linked.anchors().iter().any(|it| it == anchor),
                    None => paths.iter().any(|it| Path::new(it).starts_with(&path)),
                }
            });
            if !resolves {
                broken.push(format!("{}:{line}: {target} does not resolve", page.path));
            }
        }
    }
    broken
}

/// Returns the path that `file` names in a link on `page`, or `None` if it leaves the repository.
fn resolve(page: &str, file: &str) -> Option<String> {
    if file.is_empty() {
        return Some(page.into());
    }
    let mut path: Vec<_> = page.split('/').collect();
    path.pop();
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = path.pop()?,
            name => path.push(name),
        }
    }
    Some(path.join("/"))
}

/// Returns `false` for a URL, a rustdoc path or an anchor on the same page.
fn is_file(target: &str) -> bool {
    !target.contains(':') && !target.starts_with('#')
}
