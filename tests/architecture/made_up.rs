//! Small houses with something wrong in each: what the rules must see.

use crate::rules::findings;

const PAGE: &str = "
# A house

| `not/` | a room |

## Rooms

| room | owns |
| --- | --- |
| `bin/tool/` | the command |
| `lib.rs` | the front page |
| `testing.rs` | what tests need |
| `top/` | what users hold |
| `redlock/` | the algorithm |
| `words.rs` | what all speak |

## And

| `so/` | on |
";

const SOUND: [(&str, &str); 9] = [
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

/// What is found when these files are added to the sound house, or take the place of some.
fn found(changed: &[(&str, &str)]) -> Vec<String> {
    let kept = SOUND.iter().filter(|(file, _)| changed.iter().all(|(other, _)| other != file));
    told(kept.chain(changed), PAGE)
}

fn told<'a>(files: impl Iterator<Item = &'a (&'a str, &'a str)>, page: &str) -> Vec<String> {
    let files: Vec<_> = files.map(|(file, text)| ((*file).into(), (*text).into())).collect();
    findings(&files, page)
}

#[test]
fn a_sound_house_has_no_findings() {
    assert_eq!(found(&[]), NOTHING);
}

#[test]
fn an_arrow_up_is_found_however_it_is_written() {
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
        let arrow = "words.rs:2: names `Top` of top/handle.rs, which is above it";
        assert!(found.iter().any(|found| found == arrow), "{text}: {found:?}");
    }
}

#[test]
fn tests_may_name_what_users_may() {
    let users = "use crate::{Top, testing::Server}; fn f(_: crate::top::Top) {}";
    let inner = format!("pub struct Word; #[cfg(test)] mod tests {{ {users} }}");
    assert_eq!(found(&[("words.rs", &inner)]), NOTHING);
    let outer = "pub struct Word; #[cfg(test)] mod tests;";
    assert_eq!(found(&[("words.rs", outer), ("words/tests.rs", users)]), NOTHING);
    let hidden =
        "pub struct Word;\n#[cfg(test)] use crate::top::COUNT;\nuse crate::testing::Server;";
    assert_eq!(
        found(&[("words.rs", hidden)]),
        [
            "words.rs:2: names `COUNT` of top/hidden.rs, which is above it",
            "words.rs:3: names `Server` of testing.rs, which is above it",
        ]
    );
}

#[test]
fn a_circle_is_told_with_all_its_steps() {
    let a = ("top/a.rs", "\nuse super::{b::B1, b::B2};\npub struct A;");
    let b = ("top/b.rs", "pub struct B1; pub struct B2;\nfn f() { assert!(super::C::IS) }");
    let c = ("top/c.rs", "pub struct C(super::a::A);");
    let all = ("top/mod.rs", "mod a; mod b; mod c; mod handle; pub use self::{c::*, handle::Top};");
    let circle = "top/a.rs:2: is in a circle:
    top/a.rs:2 names `B1`, `B2` of top/b.rs
    top/b.rs:2 names `C` of top/c.rs
    top/c.rs:1 names `A` of top/a.rs";
    assert_eq!(found(&[a, b, c, all]), [circle]);

    let exit = ("bin/tool/exit.rs", "pub(crate) fn leave() { crate::main() }");
    assert_eq!(
        found(&[exit]),
        ["bin/tool/exit.rs:1: is in a circle:
    bin/tool/exit.rs:1 names `main` of bin/tool/main.rs
    bin/tool/main.rs:1 names `leave` of bin/tool/exit.rs"]
    );
}

#[test]
fn a_file_in_no_room_is_found() {
    assert_eq!(found(&[("attic/mod.rs", "")]), ["attic/mod.rs:1: is in no room"]);
    assert_eq!(found(&[("wordsmith.rs", "")]), ["wordsmith.rs:1: is in no room"]);
}

#[test]
fn a_room_that_is_gone_is_found() {
    let without = |gone| SOUND.iter().filter(move |(file, _)| *file != gone);
    assert_eq!(told(without("testing.rs"), PAGE), ["ARCHITECTURE.md:12: testing.rs is gone"]);
}

#[test]
fn the_algorithm_is_held_to_its_arguments() {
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
            assert!(found[0].starts_with("redlock/mod.rs:1: names `"), "{text}: {found:?}");
        }
    }
    let word = ("words.rs", "pub struct Word; pub use std::time::Instant as Moment;");
    let engine = ("redlock/mod.rs", "pub struct Engine(crate::words::Moment);");
    let told = "redlock/mod.rs:1: names `std::time::Instant`: the time is an argument";
    assert_eq!(found(&[word, engine]), [told]);
}

#[test]
fn the_command_knows_the_public_api_only() {
    let exit = ("bin/tool/exit.rs", "pub(crate) fn leave() { quorlock::internal::leave() }");
    assert_eq!(found(&[exit]).len(), 1);
}

#[test]
fn what_cannot_be_followed_is_told() {
    let told = "words.rs:1: names `crate::top::Ghost`: this test does not find it";
    assert_eq!(found(&[("words.rs", "pub struct Word(crate::top::Ghost);")]), [told]);
}

const NOTHING: [&str; 0] = [];
