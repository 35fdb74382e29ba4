//! Runs the examples in `docs/command-line.md`.

use crate::*;

const PAGE: &str = include_str!("../../docs/command-line.md");

/// Returns the page's code blocks in `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let blocks = PAGE.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Runs `script` against new servers and returns its output. Each of the page's jobs prints its
/// name, and fails unless a lock is held.
#[track_caller]
fn run_example(script: &str) -> String {
    let (servers, scratch) = (servers(3), Scratch::new("page"));
    let setup = r#"set -e
        printf '#!/bin/sh\nquorlock status --all | grep -q nodes && basename "$0"\n' >job
        chmod +x job
        for name in backup deploy export-data import-data report transfer; do cp job $name; done"#;
    let mut script = script.to_owned();
    for (number, url) in (1..).zip(servers.tcp_urls()) {
        script = script.replace(&format!("redis://10.0.0.{number}"), &url);
    }
    fs::write(scratch.path("source"), format!("#!/bin/sh\n{setup}\n{script}")).expect("a file");
    let run = "cp source example; chmod +x example; ./example";
    let output = output(shell(&servers, &scratch, run).env("HOME", scratch.path("")));
    assert_code(&output, 0);
    assert_eq!(stderr(&output), "", "{script}");
    stdout(&output).into()
}

#[test]
fn shell_examples_run_each_job_under_a_lock() {
    for block in blocks("sh") {
        let printed = run_example(block);
        let jobs = block.split([' ', '\n', '\'']).filter_map(|word| word.strip_prefix("./"));
        for job in jobs {
            assert!(printed.lines().any(|line| line == job), "{job} did not run: {printed}");
        }
    }
    assert_eq!(blocks("sh").len(), 6);
}

#[test]
fn cron_line_runs_the_job_once() {
    let [_, crontab] = blocks("crontab")[..] else { panic!("expected two crontabs") };
    let (variables, line) = crontab.trim_end().rsplit_once('\n').unwrap();
    let nodes = variables.lines().find(|line| line.starts_with("QUORLOCK_NODES=")).unwrap();
    // Skip the five schedule fields.
    let job = line.splitn(6, ' ').last().unwrap();
    assert_eq!(run_example(&format!("{nodes}\n{job}\n{job}")), "backup\n");
}

#[test]
fn configuration_file_is_accepted() {
    let script = format!(
        "unset QUORLOCK_NODES; cat >file <<'END'\n{}END\nquorlock config --config file",
        blocks("toml")[0]
    );
    assert!(run_example(&script).contains("key_prefix = \"locks/\" # file, group billing"));
}

#[test]
fn exit_codes_match_the_help() {
    let codes = |text: &'_ str, prefix| -> Vec<u8> {
        let rows = text.lines().filter_map(|line| line.strip_prefix(prefix));
        rows.filter_map(|row| row.split_once(' ')?.0.parse().ok()).collect()
    };
    let help = output(&mut quorlock(&["run", "--help"]));
    assert_eq!(codes(PAGE, "| "), [1, 64, 69, 71, 75, 126, 127]);
    assert_eq!(codes(stdout(&help), "  "), codes(PAGE, "| "));
}
