//! Invisible characters in passwords and in the configuration file.

use std::os::unix::fs::PermissionsExt;

use crate::*;

fn with_password_file(servers: &Servers, contents: &str, args: &[&str]) -> Output {
    let scratch = Scratch::new("invisible");
    let path = scratch.path("password");
    fs::write(&path, contents).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("permissions");
    output(quorlock_on(servers, args).env("QUORLOCK_PASSWORD_FILE", path))
}

#[test]
fn rejected_password_is_explained_but_not_shown() {
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "hunter2"]).unwrap();
    let handle = "a".repeat(40) + ":30s:r";
    for (contents, args, expected) in [
        ("hunter2  \n", &["run", "r", "true"][..], "ends with a space"),
        ("hunter2\n  \n", &["status", "r"], "ends with a line of white space"),
        ("  \n", &["check"], "contains only white space"),
        ("\thunter2", &["status", "--all"], "starts with a tab"),
        ("hunter\u{200b}2", &["release", &handle], "contains a zero-width space"),
    ] {
        let refused = with_password_file(&servers, contents, args);
        assert_code(&refused, 69);
        assert_eq!(stderr(&refused).matches(expected).count(), 1, "{refused:?}");
        assert!(!format!("{refused:?}").contains("hunter"), "{refused:?}");
    }
    let refused = output(quorlock_on(&servers, &["check"]).env("QUORLOCK_PASSWORD", "hunter2 "));
    assert!(stderr(&refused).contains("QUORLOCK_PASSWORD ends with a space"), "{refused:?}");
    assert_eq!(stderr(&with_password_file(&servers, "two words\n", &["check"])), "");
}

#[test]
fn accepted_password_may_end_with_a_space() {
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "hunter2 "]).unwrap();
    let ran = with_password_file(&servers, "hunter2 \n", &["run", "r", "true"]);
    assert_eq!((ran.status.code(), stderr(&ran)), (Some(0), ""));
}

#[test]
fn configuration_error_names_an_invisible_character() {
    let scratch = Scratch::new("invisible");
    let error = |line: &str| {
        fs::write(scratch.path("file"), format!("[group.a] # \u{a0}\r\n{line}\r\n")).unwrap();
        let refused = output(&mut quorlock(&["config", "--config", &scratch.text("file")]));
        assert_code(&refused, 64);
        stderr(&refused).to_owned()
    };
    for (line, expected) in [
        ("ttl =\u{a0}\"1m\"", "column 6 has a no-break space (U+00A0)"),
        ("\u{200b}ttl = \"1m\"", "column 1 has a zero-width space (U+200B)"),
        ("nodes = [\u{a0}\"redis://:hunter2@a\"]", "column 10 has a no-break space"),
    ] {
        let message = error(line);
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
    assert!(!error("\tttl = soon").contains("column"));
}
