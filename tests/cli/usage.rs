//! Help, version, output errors, password redaction and the node list.

use crate::*;

#[test]
fn help_and_version_print_to_stdout() {
    for args in [&["--help"][..], &["run", "--help"], &["status", "-h"], &["--version"]] {
        let output = output(&mut quorlock(args));
        assert_code(&output, 0);
        assert!(!output.stdout.is_empty() && output.stderr.is_empty(), "{output:?}");
    }
}

/// Each would otherwise be read as a group of short options.
#[test]
fn long_option_with_one_dash_is_a_usage_error() {
    let servers = servers(1);
    for option in
        ["-shell=false", "-http-addr=a:8500", "-help", "-sV", "-verbose", "-report=a", "-quiet"]
    {
        for rest in [&["r", "echo", "ran"][..], &["r", "df", "-h"]] {
            let refused = output(run(&servers, &[option]).args(rest));
            assert_eq!((refused.status.code(), stdout(&refused)), (Some(64), ""), "{option}");
        }
    }
    assert_code(&output(&mut quorlock_on(&servers, &["acquire", "-t1m", "-shell=false", "r"])), 64);
    let passed = output(&mut run(&servers, &["r", "echo", "-verbose", "-shell=false"]));
    assert_eq!(stdout(&passed), "-verbose -shell=false\n");
}

#[test]
fn help_lists_the_exit_codes() {
    let output = output(&mut quorlock(&["run", "--help"]));
    for code in
        ["  1    ", "  64   ", "  69   ", "  71   ", "  75   ", "  126  ", "  127  ", "128 + N"]
    {
        assert!(stdout(&output).contains(code), "{code:?} is missing: {}", stdout(&output));
    }
}

/// `| head` closes the pipe in this way. A lock whose handle could not be printed is released.
#[test]
fn closed_stdout_exits_silently_with_sigpipe() {
    let servers = servers(1);
    for args in [
        &["--help"][..],
        &["acquire", "-t30", "r"],
        &["check"],
        &["completions", "bash"],
        &["config"],
        &["status", "--all"],
        &["status", "r"],
    ] {
        let mut reader = Command::new("true").stdin(Stdio::piped()).spawn().expect("it starts");
        let unread = reader.stdin.take().expect("a pipe");
        reader.wait().expect("it ends");
        let mut command = quorlock(args);
        command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).stdout(unread);
        let child = command.stderr(Stdio::piped()).spawn().expect("quorlock starts");
        let ended = Running { child: Some(child) }.output();
        assert_ended_by(&ended, Signal::PIPE);
        assert_eq!(stderr(&ended), "", "{args:?}");
        assert_eq!(keys(&servers), 0);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn stdout_write_error_exits_with_71() {
    let full = fs::File::options().write(true).open("/dev/full").expect("a device");
    let child = quorlock(&["--help"]).stdout(full).stderr(Stdio::piped()).spawn();
    let ended = Running { child: Some(child.expect("quorlock starts")) }.output();
    assert_code(&ended, 71);
    assert_eq!(
        stderr(&ended),
        "quorlock: cannot write to standard output: No space left on device (os error 28)\n"
    );
}

#[test]
fn passwords_are_never_printed() {
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "correct-horse"]).unwrap();
    let address = servers[0].tcp_url().replace("redis://", "");
    let wrong = format!("redis://:hunter2@{address}");
    let user = format!("redis://bob:hunter2@{address}");
    let bad = format!("redis://:hunter2@{address}:x");
    let typo = format!("--nodes={wrong}");
    for (args, expected) in [
        (&["run", "-v", "-N", &wrong, "r", "--", "true"][..], 69),
        (&["run", "-v", "-N", &user, "r", "--", "true"], 69),
        (&["run", "-v", "-N", &bad, "r", "--", "true"], 64),
        (&["run", &typo, "r", "--", "true"], 64),
        (&["run", "r", &wrong], 64),
        (&["status", "-N", &wrong, "r"], 69),
        (&["release", &wrong], 64),
        (&["status", "r", "127.0.0.1:1,Password=hunter2"], 64),
        (&["run", "-t", "127.0.0.1:1;pwd=hunter2", "r", "true"], 64),
    ] {
        let output = output(&mut quorlock(args));
        assert_code(&output, expected);
        let said = format!("{output:?}");
        assert!(!said.contains("hunter2"), "{said}");
    }
    let right = format!("redis://:correct-horse@{address}");
    // The second URL lacks `-N`, so it is taken as the command.
    let forgotten = output(&mut quorlock(&["run", "-N", &right, "r", &right]));
    assert_code(&forgotten, 127);
    assert!(!format!("{forgotten:?}").contains("correct-horse"), "{forgotten:?}");
    let output = output(&mut quorlock(&["run", "-v", "-N", &right, "r", "--", "true"]));
    assert_code(&output, 0);
    assert!(!format!("{output:?}").contains("correct-horse"), "{output:?}");
}

/// Commas separate the URLs in the variable, so a comma splits a password. No part of it may be
/// printed.
#[test]
fn password_with_a_comma_is_not_leaked() {
    for url in ["redis://:hun,ter2@127.0.0.1:1", "redis://:hun,te:r2@127.0.0.1:1"] {
        let mut command = quorlock(&["run", "-v", "r", "--", "true"]);
        let output = output(command.env("QUORLOCK_NODES", url));
        assert_code(&output, 64);
        let message = stderr(&output);
        assert!(message.contains("entry 2") && message.contains("comma as %2C"), "{message}");
        assert!(
            ["hun", "ter2", "te:", "r2"].iter().all(|part| !message.contains(part)),
            "{message}"
        );
    }
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "hun,ter2"]).unwrap();
    let url = servers.tcp_urls()[0].replace("redis://", "redis://:hun%2Cter2@");
    let output = output(quorlock(&["run", "r", "--", "true"]).env("QUORLOCK_NODES", url));
    assert_code(&output, 0);
}

#[test]
fn non_utf8_nodes_variable_has_its_own_error() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let mut command = quorlock(&["run", "r", "--", "true"]);
    let output = output(command.env("QUORLOCK_NODES", OsStr::from_bytes(b"redis://\xff")));
    assert_code(&output, 64);
    assert_eq!(
        stderr(&output),
        "quorlock: QUORLOCK_NODES is not valid UTF-8; in a URL, percent-encode other bytes, as in %FF\n"
    );
}

#[test]
fn even_number_of_nodes_causes_a_warning() {
    let servers = servers(2);
    let output = output(&mut run(&servers, &["r", "--", "true"]));
    assert_code(&output, 0);
    assert_eq!(
        stderr(&output),
        "quorlock: warning: 2 nodes tolerate no more failures than 1 would; use an odd number of nodes\n"
    );
}

#[test]
fn nodes_come_from_arguments_or_the_environment() {
    let servers = servers(3);
    let urls = servers.tcp_urls();
    for separator in [",", " ", " ,\n"] {
        let mut command = quorlock(&["run", "--node-timeout", "10", "-v", "r", "--", "true"]);
        let output = output(command.env("QUORLOCK_NODES", urls.join(separator)));
        assert_code(&output, 0);
        // One line for the time, and one for each node.
        assert_eq!(stderr(&output).lines().count(), 4, "{output:?}");
    }
    // Node arguments replace the whole list from the environment.
    let mut command =
        quorlock(&["run", "--node-timeout", "10", "-v", "-N", &urls[0], "r", "--", "true"]);
    let output = output(command.env("QUORLOCK_NODES", "redis://192.0.2.1"));
    assert_code(&output, 0);
    assert_eq!(stderr(&output).lines().count(), 2, "{output:?}");
}

#[test]
fn short_help_fits_on_a_screen_and_has_an_example() {
    let help = |args: &[&str]| stdout(&output(quorlock(args).env("COLUMNS", "80"))).to_owned();
    let overview = help(&["-h"]);
    let (_, list) = overview.split_once("Commands:\n").unwrap();
    let lines = list.lines().take_while(|line| !line.starts_with("  help "));
    let names = lines.filter_map(|line| line[2..].split(' ').next()).filter(|it| !it.is_empty());
    for page in names.map(|name| help(&[name, "-h"])).chain([overview.clone()]) {
        assert!(page.lines().count() <= 45, "{page}");
        assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
        assert!(page.contains("\n  quorlock "), "{page}");
    }
    let short = help(&["run", "-h"]);
    assert!(short.contains("Options:\n  -n, --no-wait"), "{short}");
    assert!(help(&["run", "--help"]).contains("--restart-guard"));
}
