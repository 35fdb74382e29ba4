//! Multi-resource locks, shared locks and semaphores on the command line.

use serde_json::Value;

use crate::{
    json_examples::{example, is_like, lines},
    *,
};

/// Starts a holder that keeps the lock until the test ends.
#[track_caller]
fn holder(servers: &Servers, scratch: &Scratch, label: &str, args: &[&str]) -> Running {
    let line = format!("echo has it >{}; exec sleep 600", scratch.text(label));
    let args = [&["--label", label], args, &["-c", &line]].concat();
    let holder = start(&mut run(servers, &args));
    scratch.line(label);
    holder
}

#[track_caller]
fn status(servers: &Servers, args: &[&str], code: i32) -> String {
    let output = output(&mut quorlock_on(servers, &[&["status"], args].concat()));
    assert_code(&output, code);
    stdout(&output).into()
}

#[test]
fn several_resources_are_locked_together_or_not_at_all() {
    let (servers, scratch) = (servers(3), Scratch::new("several"));
    let told = output(&mut run(&servers, &["-r", "b", "-r", "a", "printenv", "QUORLOCK_RESOURCE"]));
    assert_eq!(stdout(&told), "a\nb\n", "{told:?}");
    let _both = holder(&servers, &scratch, "both", &["-r", "a", "-r", "b"]);
    let taken = output(&mut run(&servers, &["-n", "-r", "b", "-r", "c", "--", "true"]));
    assert_code(&taken, 1);
    assert!(stderr(&taken).starts_with("quorlock: cannot lock \"b\", \"c\": "), "{taken:?}");
    assert_code(&output(&mut run(&servers, &["-n", "c", "true"])), 0);
    assert_code(&output(&mut run(&servers, &["-n", "a", "true"])), 1);
}

#[test]
fn status_lists_each_reader_with_its_expiry() {
    let (servers, scratch) = (servers(3), Scratch::new("readers"));
    let _ann = holder(&servers, &scratch, "ann", &["--shared", "r"]);
    let _bob = holder(&servers, &scratch, "bob", &["-s", "r"]);
    let shown = status(&servers, &["r"], 0);
    let lines: Vec<_> = shown.lines().collect();
    assert!(lines[..3].iter().all(|line| line.ends_with("  shared by 2")), "{shown}");
    assert_eq!(lines[3], "\"r\": shared by 2");
    for (line, label) in lines[4..].iter().zip(["ann", "bob"]) {
        assert!(line.contains(&format!("… ({label}) on 3 of 3 nodes, expires in ")), "{shown}");
    }
    assert_eq!(lines.len(), 6, "{shown}");

    let alone = output(&mut run(&servers, &["-n", "r", "true"]));
    assert_code(&alone, 1);
}

#[test]
fn permits_limit_the_number_of_holders() {
    let (servers, scratch) = (servers(3), Scratch::new("permits"));
    let ask =
        |more: &[&str]| output(&mut run(&servers, &[&["--permits", "2", "-n"], more].concat()));
    let _ann = holder(&servers, &scratch, "ann", &["--permits", "2", "s"]);
    assert!(status(&servers, &["s"], 0).contains("\"s\": 1 permit is taken\n"));
    assert_code(&ask(&["s", "true"]), 0);
    let _bob = holder(&servers, &scratch, "bob", &["--permits", "2", "s"]);
    assert_code(&ask(&["s", "true"]), 1);
    let shown = status(&servers, &["--json", "s"], 0);
    let shown: Value = serde_json::from_str(&shown).expect("JSON");
    assert!(is_like(&shown, &example("status")), "{shown:#}");
    assert_eq!((&shown["outcome"], &shown["holder"]), (&"permits".into(), &Value::Null));
    let holders = shown["holders"].as_array().expect("a list").iter();
    assert!(holders.map(|it| &it["label"]).eq(["ann", "bob"]), "{shown:#}");
}

/// The handle is sufficient for every kind of lock.
#[test]
fn extend_and_release_accept_handles_of_every_kind() {
    let servers = servers(3);
    let step = |args: &[&str]| output(&mut quorlock_on(&servers, args));
    let acquire = |args: &[&str]| {
        let acquired = step(&[&["acquire", "-t30", "-n"], args].concat());
        assert_code(&acquired, 0);
        stdout(&acquired).trim_end().to_owned()
    };
    for args in [&["-s", "r"][..], &["--permits", "2", "r"], &["-r", "a", "-r", "r"]] {
        let handle = acquire(args);
        assert_code(&step(&["extend", "-t", "10m", &handle]), 0);
        let shown = status(&servers, &["--json", "r"], 0);
        let shown: Value = serde_json::from_str(&shown).expect("JSON");
        assert!(shown["holders"][0]["remaining_secs"].as_f64() > Some(500.0), "{shown:#}");
        assert_code(&step(&["release", &handle]), 0);
        assert_eq!(keys_after_force(&servers), 0, "{args:?}");
        let late = step(&["extend", &handle]);
        assert_code(&late, 75);
        assert!(stderr(&late).contains("free on 3 of 3 nodes"), "{late:?}");
        // Without the handle, the token from `status` also works.
        let handle = acquire(args);
        assert_code(&step(&["release", "--token", &handle[..40], "r"]), 0);
        assert_code(&step(&["acquire", "-t30", "-n", "r"]), 0);
        assert_code(&step(&["release", "--force", "--yes", "r"]), 0);
        step(&["release", "--force", "--yes", "a"]);
        assert_eq!(keys_after_force(&servers), 0, "{args:?}");
    }
    let readers = [acquire(&["-s", "r"]), acquire(&["-s", "r"])];
    let forced = step(&["release", "--force", "--yes", "r"]);
    assert_code(&forced, 0);
    assert!(readers.iter().all(|reader| stderr(&forced).contains(&reader[..8])), "{forced:?}");
    assert_eq!(keys_after_force(&servers), 0);
}

#[test]
fn nested_shared_run_does_not_wait_for_the_enclosing_lock() {
    let servers = servers(3);
    let line = format!("{} run -s b -- echo never", env!("CARGO_BIN_EXE_quorlock"));
    let nested = output(&mut run(&servers, &["-s", "b", "-c", &line]));
    assert_code(&nested, 1);
    assert!(stderr(&nested).contains("this command runs under that lock"), "{nested:?}");
    let nested = output(&mut run(&servers, &["-r", "a", "-r", "b", "-c", &line]));
    assert_code(&nested, 1);
}

/// Another program may have written the list, possibly only in part.
#[test]
fn status_tolerates_malformed_holder_lists() {
    let servers = servers(3);
    let token = "0a".repeat(20);
    let far = "9".repeat(30);
    for (list, shown) in [
        ("shared:1\n".into(), "blocked by an empty holder list"),
        (format!("shared:1\nr 17{token}"), "blocked by an empty holder list"),
        (format!("permits:1\nr -5 0 {token}\n"), "blocked by an empty holder list"),
        (format!("shared:1\nr {far} 0 {token} ann\nr 5 \u{1b}\n"), "shared by 1"),
        (format!("permits:1\np 9 0 {token}\n").repeat(9), "1 permit is taken"),
        ("shared:1".into(), "held by shared:1, expires in "),
    ] {
        for server in &*servers {
            server.command(&["SET", "r", &list, "PX", "600000"]).expect("an answer");
        }
        let told = output(&mut quorlock_on(&servers, &["status", "r"]));
        let is_shown =
            |line: &str| line.split_once("  ").is_some_and(|(_, it)| it.starts_with(shown));
        assert_eq!(
            stdout(&told).lines().take(3).filter(|line| is_shown(line)).count(),
            3,
            "{told:?}"
        );
        assert!(!stdout(&told).contains('\u{1b}') && stderr(&told).is_empty(), "{told:?}");
        let json = output(&mut quorlock_on(&servers, &["status", "--json", "--all"]));
        let is_found = !shown.starts_with("held");
        assert_eq!(lines(&json).len(), usize::from(is_found), "{json:?}");
    }
}

#[test]
fn permit_is_extended_even_if_no_node_lists_all_holders() {
    let servers = servers(3);
    let step = |args: &[&str]| output(&mut quorlock_on(&servers, args));
    let acquire =
        || stdout(&step(&["acquire", "-t", "10m", "--permits", "3", "r"])).trim_end().to_owned();
    let handles = [acquire(), acquire(), acquire()];
    assert_code(&step(&["extend", &handles[0]]), 0);
    for (server, handle) in servers.iter().zip(&handles) {
        let list = server.get("r").unwrap().unwrap();
        let others: Vec<_> = list.lines().filter(|line| !line.contains(&handle[..40])).collect();
        server.command(&["SET", "r", &others.join("\n"), "EX", "600"]).unwrap();
    }
    assert_code(&step(&["extend", &handles[0]]), 0);
}

#[test]
fn different_number_of_permits_causes_a_warning() {
    let (servers, scratch) = (servers(3), Scratch::new("mismatch"));
    let _ann = holder(&servers, &scratch, "ann", &["--permits", "2", "r"]);
    let warnings = |args: &[&str], code| {
        let output = output(quorlock_on(&servers, args).stdin(Stdio::piped()));
        assert_code(&output, code);
        stderr(&output).matches("warning: a holder of \"r\" uses ").count()
    };
    assert_eq!(warnings(&["run", "-n", "--permits", "2", "r", "true"], 0), 0);
    assert_eq!(warnings(&["run", "-n", "--permits", "5", "r", "true"], 0), 1);
    assert_eq!(warnings(&["run", "-n", "--permits", "1", "r", "true"], 1), 1);
    assert_eq!(warnings(&["run", "-w", "1500ms", "--permits", "1", "r", "true"], 1), 1);
    assert_eq!(warnings(&["hold", "--permits", "5", "r"], 0), 1);
    assert!(!status(&servers, &["r"], 0).contains("--permits"));

    let bob = output(&mut quorlock_on(
        &servers,
        &["acquire", "-t30", "--label", "bob", "--permits", "5", "r"],
    ));
    assert!(stderr(&bob).contains("--permits 2, but this command uses --permits 5"), "{bob:?}");
    let shown = status(&servers, &["r"], 0);
    assert!(shown.contains("uses --permits 2") && shown.contains("uses --permits 5"), "{shown}");
    let shown: Value = serde_json::from_str(&status(&servers, &["--json", "r"], 0)).expect("JSON");
    let holders = shown["holders"].as_array().expect("a list").iter();
    let holders = holders.map(|it| format!("{} {}", it["label"], it["permits"]));
    assert!(holders.eq([r#""ann" 2"#, r#""bob" 5"#]), "{shown:#}");
}
