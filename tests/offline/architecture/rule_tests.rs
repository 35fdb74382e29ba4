//! Tests of the layer rules themselves, on a small synthetic crate with one violation at a time.

use crate::architecture::rules::violations;

const LAYERS: [&str; 6] = ["bin/tool/", "lib.rs", "testing.rs", "top/", "redlock/", "words.rs"];

const VALID: [(&str, &str); 9] = [
    ("bin/tool/exit.rs", "pub(crate) fn leave() {}"),
    ("bin/tool/main.rs", "mod exit; use quorlock::Top; fn main() { exit::leave() }"),
    ("lib.rs", "mod redlock; pub mod testing; mod top; mod words; pub use top::Top;"),
    (
        "redlock/mod.rs",
        "use std::{sync::Arc, time}; pub struct Engine(crate::words::Word, time::Duration);",
    ),
    ("testing.rs", "pub struct Server;"),
    ("top/mod.rs", "mod handle; mod hidden; pub use self::{handle::*, hidden::COUNT};"),
    ("top/handle.rs", "use crate::{redlock::Engine, words}; pub struct Top(Engine, words::Word);"),
    ("top/hidden.rs", "thread_local! { pub static COUNT: u8 = 0 }"),
    ("words.rs", "pub struct Word;"),
];

/// Returns the violations after `changed` is added to the valid crate, replacing files of the same
/// name.
fn found(changed: &[(&str, &str)]) -> Vec<String> {
    let kept = VALID.iter().filter(|(file, _)| changed.iter().all(|(other, _)| other != file));
    check(kept.chain(changed))
}

fn check<'a>(files: impl Iterator<Item = &'a (&'a str, &'a str)>) -> Vec<String> {
    let files: Vec<_> = files.map(|(file, text)| ((*file).into(), (*text).into())).collect();
    violations(&files, &LAYERS)
}

#[test]
fn valid_crate_has_no_violations() {
    assert_eq!(found(&[]), NONE);
}

#[test]
fn upward_dependency_is_found_in_any_syntax() {
    for text in [
        "use crate::Top;",
        "use crate::{redlock, top::{self, Top}};",
        "use crate::top::Top as Other;",
        "use crate::top as other; fn f(_: Option<&other::Top>) {}",
        "use crate::top::*; fn f() { Top::new() }",
        "use super::top::handle; impl handle::Top {}",
        "fn f() { crate::top::Top::new::<u8>() }",
        "fn f() { assert!(1 + self::super::top::Top::LEN == 0) }",
        "fn f() { any! { use crate::{redlock, top::{Top}}; } }",
        "mod inner { fn f() { use super::super::Top; } }",
        "#[any(with = crate::Top::new)] struct Other;",
    ] {
        let found = found(&[("words.rs", &format!("pub struct Word;\n{text}"))]);
        let expected = "words.rs:2: uses `Top` from top/handle.rs, which is in a higher layer";
        assert!(found.iter().any(|found| found == expected), "{text}: {found:?}");
    }
}

#[test]
fn test_code_may_use_the_public_api_of_higher_layers() {
    let users = "use crate::{Top, testing::Server}; fn f(_: crate::top::Top) {}";
    let inner = format!("pub struct Word; #[cfg(test)] mod tests {{ {users} }}");
    assert_eq!(found(&[("words.rs", &inner)]), NONE);
    let outer = "pub struct Word; #[cfg(test)] mod tests;";
    assert_eq!(found(&[("words.rs", outer), ("words/tests.rs", users)]), NONE);
    let hidden =
        "pub struct Word;\n#[cfg(test)] use crate::top::COUNT;\nuse crate::testing::Server;";
    assert_eq!(
        found(&[("words.rs", hidden)]),
        [
            "words.rs:2: uses `COUNT` from top/hidden.rs, which is in a higher layer",
            "words.rs:3: uses `Server` from testing.rs, which is in a higher layer",
        ]
    );
}

#[test]
fn files_in_one_layer_may_depend_on_each_other() {
    let a = ("top/a.rs", "pub struct A(Box<super::b::B>);");
    let b = ("top/b.rs", "pub struct B(Option<super::a::A>);");
    let all = ("top/mod.rs", "mod a; mod b; mod handle; pub use self::handle::Top;");
    assert_eq!(found(&[a, b, all]), NONE);
}

#[test]
fn file_outside_all_layers_is_reported() {
    assert_eq!(found(&[("attic/mod.rs", "")]), ["attic/mod.rs:1: is in no layer"]);
    assert_eq!(found(&[("wordsmith.rs", "")]), ["wordsmith.rs:1: is in no layer"]);
}

#[test]
fn layer_without_files_is_reported() {
    let without = |removed| VALID.iter().filter(move |(file, _)| *file != removed);
    assert_eq!(
        check(without("testing.rs")),
        ["testing.rs:1: is listed in `LAYERS` but has no files"]
    );
}

#[test]
fn core_may_not_use_io_time_or_threads() {
    for name in [
        "core::sync::atomic::AtomicU8",
        "metrics::Key",
        "mio::Poll",
        "rustix::time::clock_gettime",
        "std::env::var",
        "std::fs::File",
        "std::net::TcpStream",
        "std::os::unix::net::UnixStream",
        "std::process::Command",
        "std::sync::Barrier",
        "std::sync::Condvar",
        "std::sync::LazyLock",
        "std::sync::Mutex",
        "std::sync::Once",
        "std::sync::OnceLock",
        "std::sync::RwLock",
        "std::sync::atomic::AtomicU64",
        "std::sync::mpsc::channel",
        "std::thread::sleep",
        "std::time::Instant",
        "std::time::SystemTime",
        "std::time::UNIX_EPOCH",
        "tracing::Span",
    ] {
        let (module, item) = name.rsplit_once("::").unwrap();
        for text in [
            format!("use {name};"),
            format!("use {module}::{{{item} as Other}};"),
            format!("use {module} as other; fn f() {{ any!(other::{item}) }}"),
            format!("use {module}::*;"),
            format!("fn f() {{ {name}::new() }}"),
        ] {
            let found = found(&[("redlock/mod.rs", &format!("pub struct Engine; {text}"))]);
            assert!(found[0].starts_with("redlock/mod.rs:1: uses `"), "{text}: {found:?}");
        }
    }
    let word = ("words.rs", "pub struct Word; pub use std::time::Instant as Moment;");
    let engine = ("redlock/mod.rs", "pub struct Engine(crate::words::Moment);");
    let expected =
        "redlock/mod.rs:1: uses `std::time::Instant`: the core takes the time as an argument";
    assert_eq!(found(&[word, engine]), [expected]);
}

#[test]
fn binary_may_use_only_the_public_api() {
    let exit = ("bin/tool/exit.rs", "pub(crate) fn leave() { quorlock::internal::leave() }");
    assert_eq!(found(&[exit]).len(), 1);
}

#[test]
fn unresolved_path_is_reported() {
    let expected = "words.rs:1: uses `crate::top::Ghost`: this test cannot resolve the path";
    assert_eq!(found(&[("words.rs", "pub struct Word(crate::top::Ghost);")]), [expected]);
}

const NONE: [&str; 0] = [];
