//! The public API and the cargo features, compared with the last release.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use crate::support::{Build, Facts, Process, TempDir, assert_preserved};

#[test]
fn api_with_all_features_is_preserved() {
    assert_preserved("API", |build| list(&build.path("api-all.json")));
}

/// Catches items that have moved behind a feature.
#[test]
fn api_with_default_features_is_preserved() {
    assert_preserved("default API", |build| list(&build.path("api-default.json")));
}

#[test]
fn features_are_preserved() {
    assert_preserved("features", |build| {
        let features = features(build);
        let mut facts: Facts = features.keys().map(|name| format!("feature {name}")).collect();
        for name in features.keys() {
            let mut pending = vec![name.as_str()];
            while let Some(next) = pending.pop() {
                for implied in features[next].as_array().unwrap() {
                    let implied = implied.as_str().unwrap();
                    if features.contains_key(implied) {
                        facts.insert(format!("feature {name} enables {implied}"));
                        pending.push(implied);
                    }
                }
            }
        }
        facts
    });
}

/// The tests' manifest selects the features of the current command, probe and API listing.
#[test]
fn current_build_has_every_feature() {
    let manifest: toml::Table = include_str!("../Cargo.toml").parse().unwrap();
    let enabled = manifest["dependencies"]["quorlock"]["features"].as_array().unwrap();
    for name in features(Build::Current).keys().filter(|name| *name != "default") {
        assert!(enabled.contains(&name.as_str().into()), "add {name} to tests/compat/Cargo.toml");
    }
}

/// An optional dependency can only be named by code that its feature enables.
#[test]
fn only_optional_dependencies_appear_in_the_api() {
    let build = Build::Current;
    let features = features(build);
    let enabled = features.values().flat_map(|list| list.as_array().unwrap());
    let optional = enabled.filter_map(|entry| entry.as_str()?.strip_prefix("dep:"));
    // serde defines its traits in serde_core.
    let optional: Vec<_> = optional.chain(["serde_core"]).map(|it| it.replace('-', "_")).collect();
    for (file, allowed) in [("api-all.json", &optional[..]), ("api-default.json", &[])] {
        let mut lines = list(&build.path(file));
        lines.retain(|line| foreign_crates(line).any(|name| !allowed.iter().any(|it| it == name)));
        assert!(lines.is_empty(), "{file} exposes types of other crates: {lines:#?}");
    }
}

fn features(build: Build) -> toml::Table {
    let manifest: toml::Table = build.source("Cargo.toml").parse().unwrap();
    manifest["features"].as_table().unwrap().clone()
}

/// These start the path of a method, as in `u64::from`.
const PRIMITIVES: &str =
    "bool char f32 f64 i8 i16 i32 i64 i128 isize str u8 u16 u32 u64 u128 usize";

/// Returns the crates, other than quorlock and the standard library, that an API line names.
fn foreign_crates(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':'))
        .filter_map(|path| Some(path.split_once("::")?.0))
        .filter(|name| name.starts_with(char::is_lowercase))
        .filter(|name| !["alloc", "core", "quorlock", "std"].contains(name))
        .filter(|name| !PRIMITIVES.split(' ').any(|primitive| primitive == *name))
}

/// Lists the API in a rustdoc JSON file, such that a breaking change removes a line.
pub fn list(json: &Path) -> Facts {
    let api = public_api::Builder::from_rustdoc_json(json).omit_blanket_impls(true).build();
    let api = api.expect("public-api cannot read this rustdoc's JSON; update the dependency");
    let rustdoc: Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    let mut facts = Facts::new();
    for item in api.items() {
        let line = item.to_string();
        // Callers cannot rely on a missing auto trait, or name an unstable one.
        let is_unstable =
            ["::Freeze for ", "::UnsafeUnpin for "].iter().any(|it| line.contains(it));
        if is_unstable || line.starts_with("impl") && line.contains(" !core::") {
            continue;
        }
        if let Some(members) = closed_members(&rustdoc["index"], item.id().0) {
            facts.insert(format!("{line} has exactly {members:?}"));
        }
        // Adding `const` and removing `#[non_exhaustive]` are compatible.
        if line.starts_with("pub enum ") || line.starts_with("pub struct ") {
            facts.insert(format!("#[non_exhaustive] {line}"));
        }
        facts.insert(line.replace("pub const fn ", "pub fn "));
        facts.insert(line);
    }
    facts
}

/// Returns the members that callers may list in full, so that adding one breaks them.
///
/// These are the variants of an exhaustive enum, the fields of an exhaustive struct or variant, and
/// the required items of a trait.
fn closed_members(index: &Value, id: u32) -> Option<Vec<&str>> {
    let item = &index[id.to_string()];
    if item["attrs"].as_array()?.contains(&"non_exhaustive".into()) {
        return None;
    }
    let (kind, inner) = item["inner"].as_object()?.iter().next()?;
    let shape = &inner["kind"];
    let (members, hidden) = match kind.as_str() {
        "enum" => (&inner["variants"], &inner["has_stripped_variants"]),
        "struct" if shape == "unit" => return Some(Vec::new()),
        "struct" => (&shape["plain"]["fields"], &shape["plain"]["has_stripped_fields"]),
        "variant" if shape == "plain" => return Some(Vec::new()),
        "variant" => (&shape["struct"]["fields"], &shape["struct"]["has_stripped_fields"]),
        "trait" => (&inner["items"], &Value::Null),
        _ => return None,
    };
    if hidden == true {
        return None;
    }
    let has_default = |member: &Value| {
        let inner = &member["inner"];
        inner["function"]["has_body"] == true
            || !inner["assoc_const"]["value"].is_null()
            || !inner["assoc_type"]["type"].is_null()
    };
    let members = members.as_array()?.iter().map(|id| &index[id.to_string()]);
    let mut names: Vec<_> =
        members.filter(|it| !has_default(it)).map(|it| it["name"].as_str().unwrap()).collect();
    if inner["is_dyn_compatible"] == true {
        names.push("(dyn compatible)");
    }
    names.sort_unstable();
    Some(names)
}

/// The old and new source of a module, and whether the change is compatible.
const CHANGES: &[(&str, &str, bool)] = &[
    ("pub fn f() {}", "pub fn f() {} pub fn g() {}", true),
    ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}", true),
    ("pub struct S(*const u8);", "pub struct S(u8);", true),
    ("pub struct S { a: u8 }", "pub struct S { a: u8, pub b: u8 }", true),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }", true),
    ("#[non_exhaustive] pub enum E { A }", "pub enum E { A }", true),
    ("pub trait T {}", "pub trait T { fn f(&self) {} }", true),
    (
        "mod a { pub struct S; } pub use a::S; pub fn f(_: S) {}",
        "mod b { pub struct S; } pub use b::S; pub fn f(_: S) {}",
        true,
    ),
    ("pub fn f() {}", "", false),
    ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", false),
    ("pub const fn f() {}", "pub fn f() {}", false),
    ("pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);", false),
    ("#[derive(Clone)] pub struct S;", "pub struct S;", false),
    ("pub struct S;", "pub struct S { a: u8 }", false),
    ("pub struct S(pub u8);", "pub struct S(pub u8, u8);", false),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u16 }", false),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", false),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", false),
    ("pub enum E { A }", "pub enum E { A, B }", false),
    ("pub enum E { A }", "pub enum E { A { a: u8 } }", false),
    ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", false),
    ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", false),
    ("pub trait T {}", "pub trait T { fn f(&self); }", false),
    ("pub trait T {}", "pub trait T { fn f<A>(&self) {} }", false),
];

#[test]
fn listing_tells_breaking_changes_from_compatible_ones() {
    let list_modules = |sources: Vec<&str>| {
        let dir = TempDir::new();
        let module = |(index, source)| format!("pub mod case_{index}_ {{ {source} }}\n");
        dir.write("sample.rs", sources.into_iter().enumerate().map(module).collect::<String>());
        let mut rustdoc = Command::new("rustdoc");
        rustdoc.args(["--edition=2024", "-Zunstable-options", "--output-format=json", "-o"]);
        rustdoc.arg(dir.path()).arg(dir.path().join("sample.rs")).env("RUSTC_BOOTSTRAP", "1");
        Process::spawn(rustdoc, "rustdoc".into()).finish().expect_code(0);
        list(&dir.path().join("sample.json"))
    };
    let old = list_modules(CHANGES.iter().map(|change| change.0).collect());
    let new = list_modules(CHANGES.iter().map(|change| change.1).collect());
    for (index, (before, after, is_compatible)) in CHANGES.iter().enumerate() {
        let module = format!("case_{index}_");
        let lost: Vec<_> = old.difference(&new).filter(|line| line.contains(&module)).collect();
        assert_eq!(lost.is_empty(), *is_compatible, "{before} => {after}: {lost:#?}");
    }
}

#[test]
fn foreign_crates_are_found_in_a_signature() {
    let line = "pub fn quorlock::f<D>(&mio::Poll, D::Error) -> core::option::Option<bytes::Bytes>";
    assert_eq!(foreign_crates(line).collect::<Vec<_>>(), ["mio", "bytes"]);
}
