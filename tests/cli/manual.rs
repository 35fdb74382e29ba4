//! Shell completions and man pages.

use crate::*;

#[test]
fn bash_completes_subcommands_and_their_options() {
    let complete = |words: &str| {
        let script = format!(
            "eval \"$(\"$Q\" completions bash)\"
            COMP_WORDS=({words}) COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
            _quorlock quorlock \"${{COMP_WORDS[COMP_CWORD]}}\" \"${{COMP_WORDS[COMP_CWORD - 1]}}\"
            echo \"${{COMPREPLY[@]}}\""
        );
        let mut bash = Command::new("bash");
        let output = output(bash.args(["-c", &script]).env("Q", env!("CARGO_BIN_EXE_quorlock")));
        stdout(&output).trim_end().to_owned()
    };
    assert_eq!(complete("quorlock stat"), "status");
    assert_eq!(complete("quorlock status --fu"), "--full-token");
}

#[test]
fn zsh_and_fish_completions_are_generated() {
    for (shell, start) in [("zsh", "#compdef quorlock\n"), ("fish", "# ")] {
        let output = output(&mut quorlock(&["completions", shell]));
        assert_code(&output, 0);
        assert!(stdout(&output).starts_with(start), "{output:?}");
    }
}

#[test]
fn each_subcommand_has_a_man_page() {
    let scratch = Scratch::new("pages");
    let folder = scratch.text("share/man/man1");
    assert_code(&output(&mut quorlock(&["man", &folder])), 0);
    let page = |name: &str| fs::read_to_string(format!("{folder}/{name}.1")).expect(name);
    let help = output(&mut quorlock(&["--help"]));
    let (_, subcommands) = stdout(&help).split_once("Commands:\n").expect("a list");
    let lines = subcommands.lines().take_while(|line| !line.is_empty());
    // Skip continuation lines, which are indented further.
    let lines = lines.filter(|line| !line.starts_with("   ") && !line.starts_with("  help "));
    let pages = lines.filter_map(|line| line.split_whitespace().next());
    assert!(pages.map(|name| page(&format!("quorlock-{name}"))).count() > 5);
    assert!(page("quorlock").contains("quorlock\\-status(1)"));
    // The exit codes are formatted as a table.
    assert!(page("quorlock-status").contains(".nf\nExit codes:\n  0    "));
    let refused = output(&mut quorlock(&["man", "/dev/null/man1"]));
    assert_code(&refused, 71);
    assert!(
        stderr(&refused).starts_with("quorlock: cannot write the man pages to /dev/null/man1: "),
        "{refused:?}"
    );
}

#[test]
fn man_page_is_written_through_a_link() {
    let scratch = Scratch::new("linked-page");
    std::os::unix::fs::symlink("page", scratch.path("quorlock.1")).unwrap();
    assert_code(&output(&mut quorlock(&["man", &scratch.text("")])), 0);
    assert!(scratch.path("quorlock.1").is_symlink() && scratch.path("page").is_file());
}
