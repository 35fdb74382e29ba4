//! Compiles or runs the code blocks of the Markdown pages.
//!
//! The Rust snippets in `src/manual/` are doctests. All others have a copy in `copies.rs`.

mod copies;

use quorlock::testing::{Answer, Servers};
use test_support::markdown::Page;

#[test]
fn every_rust_snippet_has_a_copy() {
    let normalize =
        |code: &str| code.lines().map(|line| format!("\n{}", line.trim())).collect::<String>();
    let copies = normalize(include_str!("copies.rs"));
    for page in Page::all() {
        // A doctest cannot run a program that needs the reader's own server.
        let is_doctest = |code: &str| page.path.starts_with("src/") && !code.contains(LOCAL_NODE);
        for code in page.code("rust").filter(|code| !is_doctest(code)) {
            let code = code.replace(&format!("{LOCAL_NODE:?}"), "crate::snippets::node()");
            let is_copied = copies.contains(&normalize(&code));
            assert!(is_copied, "copy from {} to copies.rs:\n{code}", page.path);
        }
    }
}

#[cfg(feature = "serde")]
#[test]
fn every_toml_snippet_parses_and_its_groups_are_settings() {
    for page in Page::all() {
        for code in page.code("toml") {
            let context = format!("{}:\n{code}", page.path);
            let file: toml::Table = code.parse().expect(&context);
            let groups = file.get("group").into_iter().flat_map(|it| it.as_table().unwrap());
            for (_, group) in groups {
                group.clone().try_into::<quorlock::Settings>().expect(&context);
            }
        }
    }
}

#[cfg(feature = "cli")]
#[test]
fn readme_command_prints_what_it_shows() {
    let readme = Page::read("README.md");
    let block = readme.code("console").find(|code| code.contains(LOCAL_NODE)).unwrap();
    let (line, shown) = block.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
    let line = line.replace(LOCAL_NODE, "$1").replace(" quorlock ", " \"$0\" ");
    let arguments = ["-c", &line, env!("CARGO_BIN_EXE_quorlock"), &node()];
    let output = std::process::Command::new("sh").args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), shown);
}

#[test]
fn redis_fencing_recipe_rejects_the_previous_token() {
    let page = Page::read("src/manual/fencing.md");
    let script = page.code("lua").next().unwrap();
    let servers = Servers::start(1).unwrap();
    let run = |token: &str, fields: &[&str]| {
        let command = [&["EVAL", script, "1", "order", token], fields].concat();
        servers[0].command(&command).unwrap()
    };
    let hash = |fence: &str, state: &str| {
        let words = ["state", state, "fence", fence];
        Answer::Array(words.map(|word| Answer::Text(word.to_owned())).to_vec())
    };
    // Lua's `tostring` rounds both of these down to one number.
    let (old, new) = ("1799539200000011", "1799539200000012");
    let fenced = Answer::Error("FENCED a later holder has used this key".to_owned());

    assert!(matches!(run("", &["state", "unfenced"]), Answer::Error(_)));
    assert_eq!(run(old, &["state", "new"]), hash(old, "new"));
    assert_eq!(run(new, &[]), hash(new, "new"));
    assert_eq!(run(old, &["state", "lost"]), fenced);
    assert_eq!(run(old, &[]), fenced);
    assert_eq!(run(new, &["state", "paid", "fence", "0"]), hash(new, "paid"));
}

/// Returns the URL of a server that replaces [`LOCAL_NODE`] and runs until the test ends.
fn node() -> String {
    thread_local!(static SERVERS: Servers = Servers::start(1).unwrap());
    SERVERS.with(|servers| servers.patient_urls().remove(0))
}

/// The server that the pages tell the reader to start.
const LOCAL_NODE: &str = "redis://127.0.0.1:6379";
