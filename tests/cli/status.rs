//! `quorlock status`: showing the holders of locks.

use crate::{
    json_examples::{example, is_like, lines},
    *,
};

fn status(servers: &Servers, args: &[&str]) -> Output {
    let mut command = quorlock(&["status"]);
    output(command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(args))
}

fn set(servers: &Servers, node: usize, args: &[&str]) {
    let answer = servers[node].command(&[&["SET", "r"], args].concat()).expect("an answer");
    assert_eq!(answer, Answer::Text("OK".into()));
}

#[test]
fn free_resource_is_shown_as_free() {
    let servers = servers(3);
    let output = status(&servers, &["r"]);
    assert_code(&output, 1);
    let lines: Vec<_> = stdout(&output).lines().collect();
    assert!(lines[..3].iter().all(|line| line.ends_with("  free")), "{lines:?}");
    assert_eq!(lines[3], "\"r\": free on 3 of 3 nodes");
}

#[test]
fn holder_is_shown_by_a_token_prefix() {
    let servers = servers(3);
    let scratch = Scratch::new("status");
    let line = format!("echo $QUORLOCK_TOKEN > {}; exec sleep 600", scratch.text("token"));
    let _holder =
        start(&mut run(&servers, &["--key-prefix", "p:", "--label", "job-7", "r", "-c", &line]));
    let token = scratch.line("token");
    // A node that was slower to connect gets the key slightly later.
    eventually("the lock to be on all nodes", || keys(&servers) == 3);
    let output = status(&servers, &["--key-prefix", "p:", "r"]);
    assert_code(&output, 0);
    let shown = format!("held by {}…", &token[..8]);
    let lines: Vec<_> = stdout(&output).lines().collect();
    let held = format!("  {shown} (job-7), expires in ");
    assert!(lines[..3].iter().all(|line| line.contains(&held)), "{lines:?}");
    let sum = format!("\"r\": {shown} (job-7) on 3 of 3 nodes, expires in ");
    assert!(lines[3].starts_with(&sum), "{lines:?}");
    assert!(!stdout(&output).contains(&token));
    let output = status(&servers, &["--key-prefix", "p:", "--full-token", "r"]);
    assert_eq!(stdout(&output).matches(&token).count(), 4, "{output:?}");
}

#[test]
fn holder_has_a_default_label_unless_disabled() {
    let servers = servers(3);
    let _holder = start(run(&servers, &["r", "sleep", "600"]).env("USER", "ann b"));
    let _shy = start(&mut run(&servers, &["s", "--no-label", "sleep", "600"]));
    // Debian's cron sets only `LOGNAME`.
    let mut job = run(&servers, &["t", "sleep", "600"]);
    let _job = start(job.env_remove("USER").env("LOGNAME", "bob"));
    eventually("all locks to be on all nodes", || keys(&servers) == 9);
    let shown = stdout(&status(&servers, &["r"])).to_owned();
    assert_eq!(shown.matches("… (ann_b@").count(), 4, "{shown}");
    let shown = stdout(&status(&servers, &["t"])).to_owned();
    assert_eq!(shown.matches("… (bob@").count(), 4, "{shown}");
    let output = status(&servers, &["s"]);
    assert_eq!(stdout(&output).matches("…, expires").count(), 3, "{output:?}");
}

#[test]
fn holders_without_a_quorum_are_shown_as_split() {
    let servers = servers(3);
    set(&servers, 0, &["aaaa", "PX", "60000"]);
    set(&servers, 1, &["bbbb", "PX", "60000"]);
    let output = status(&servers, &["r"]);
    assert_code(&output, 1);
    assert!(
        stdout(&output).ends_with("\"r\": split: no client holds it on a quorum (2 of 3 nodes)\n")
    );
    set(&servers, 2, &["bbbb", "PX", "60000"]);
    let output = status(&servers, &["r"]);
    assert_code(&output, 0);
    assert!(
        stdout(&output).contains("\"r\": held by bbbb on 2 of 3 nodes, expires in "),
        "{output:?}"
    );
}

#[test]
fn foreign_values_are_escaped_and_other_key_types_flagged() {
    let servers = servers(3);
    set(&servers, 0, &["a\u{1b}[31m"]);
    servers[1].command(&["LPUSH", "r", "x"]).unwrap();
    let output = status(&servers, &["r"]);
    assert_code(&output, 1);
    let lines: Vec<_> = stdout(&output).lines().collect();
    assert!(lines[0].contains(r"held by a\x1b[31m, never expires"), "{lines:?}");
    assert!(lines[1].ends_with("not a lock: the key holds other data"), "{lines:?}");
}

#[test]
fn unreachable_nodes_are_shown_with_the_reason() {
    let mut servers = servers(3);
    let down = servers[0].tcp_url().replace("redis://", "");
    servers[0].kill().unwrap();
    let output = status(&servers, &["r"]);
    assert_code(&output, 1);
    assert!(
        stdout(&output).contains(&format!("{down}  no answer: Connection refused")),
        "{output:?}"
    );
    servers[1].pause().unwrap();
    let output = status(&servers, &["r"]);
    assert_code(&output, 69);
    assert!(stdout(&output).contains("no answer: timed out"), "{output:?}");
    assert!(
        stdout(&output).ends_with("\"r\": unknown: 1 of 3 nodes could be read (need 2)\n"),
        "{output:?}"
    );
    servers[1].resume().unwrap();
}

/// Writes a lock with the label `who` directly to the servers.
fn lock(servers: &[Server], key: &str, who: &str) {
    let value = format!("{} {who}", "0a".repeat(20));
    for server in servers {
        let answer = server.command(&["SET", key, &value, "PX", "600000"]);
        assert_eq!(answer.expect("an answer"), Answer::Text("OK".into()));
    }
}

#[test]
fn all_lists_only_locks_under_the_prefix() {
    let servers = servers(3);
    let fenced = ["--key-prefix", "p[*]:", "--fencing", "--label", "me", "jobs/1", "sleep", "600"];
    let _holder = start(&mut run(&servers, &fenced));
    eventually("the lock and its counter", || keys(&servers) == 6);
    lock(&servers[..2], "p[*]:jobs/2", "two");
    lock(&servers[..], "p[*]:mail", "three");
    lock(&servers[..], "p*:other prefix", "four");
    set(&servers, 0, &["no lock", "PX", "60000"]);
    for key in ["p[*]:a list", "p[*]:another"] {
        servers[0].command(&["LPUSH", key, "x"]).expect("an answer");
    }
    servers[0].command(&["SET", "p[*]:digest", &"0a".repeat(32)]).expect("an answer");

    let all = |args: &[&str]| {
        let args = [&["--key-prefix", "p[*]:", "--connect-timeout", "10s"], args].concat();
        let output = status(&servers, &args);
        assert_code(&output, 0);
        let lines = stdout(&output).lines();
        lines
            .map(|line| line.split_once(", expires").expect(line).0.into())
            .collect::<Vec<String>>()
    };
    let token = servers[0].get("p[*]:jobs/1").expect("an answer").expect("a token");
    let third = servers[2].tcp_url().replace("redis://", "");
    let expected = [
        format!(r#""jobs/1": held by {}… (me) on 3 of 3 nodes"#, &token[..8]),
        r#""jobs/2": held by 0a0a0a0a… (two) on 2 of 3 nodes"#.into(),
        r#""mail": held by 0a0a0a0a… (three) on 3 of 3 nodes"#.into(),
    ];
    assert_eq!(all(&["--all"]), expected);
    assert_eq!(all(&["--all", "jobs/"]), expected[..2]);
    let two = stdout(&status(&servers, &["--key-prefix", "p[*]:", "--all", "jobs/2"])).to_owned();
    assert!(two.ends_with(&format!("; {third}: free\n")), "{two}");
    let none = status(&servers, &["--all", "none"]);
    assert_code(&none, 0);
    assert_eq!(stdout(&none), "no locks found\n");
}

#[test]
fn all_warns_if_the_list_is_incomplete() {
    let mut servers = servers(3);
    lock(&servers[..], "r", "me");
    servers[0].kill().unwrap();
    let output = status(&servers, &["--all"]);
    assert_code(&output, 0);
    assert!(stdout(&output).ends_with(": no answer\n"), "{output:?}");
    let code = rustix::io::Errno::CONNREFUSED.raw_os_error();
    let refused = format!(": Connection refused (os error {code})\n");
    assert!(stderr(&output).ends_with(&refused), "{output:?}");
    // Exceed the limit on listed locks.
    let fill = "for i = 1, 1000 do redis.call('SET', ARGV[2] .. i, ARGV[1], 'PX', 600000) end";
    for batch in 0..20 {
        let (token, prefix) = ("0a".repeat(20), format!("{batch}/"));
        servers[1].command(&["EVAL", fill, "0", &token, &prefix]).expect("an answer");
    }
    let output = status(&servers, &["--connect-timeout", "60s", "--all"]);
    assert_code(&output, 69);
    let shown = stdout(&output).lines().count();
    assert!((10_000..11_000).contains(&shown), "{shown} locks");
    assert!(
        stderr(&output).contains(": the scan is incomplete: it stopped at 10000 locks"),
        "{output:?}"
    );
    assert!(stderr(&output).contains("the list may be incomplete"), "{output:?}");
}

#[test]
fn all_does_not_claim_that_there_are_no_locks_without_a_quorum() {
    let mut servers = servers(3);
    for node in 0..3 {
        servers[node].kill().unwrap();
        let output = status(&servers, &["--connect-timeout", "10s", "--all"]);
        let (code, expected) = if node == 0 { (0, "no locks found\n") } else { (69, "") };
        assert_code(&output, code);
        assert_eq!(stdout(&output), expected);
        assert_eq!(stderr(&output).matches("cannot scan ").count(), node + 1, "{output:?}");
    }
}

#[test]
fn json_matches_the_help_example() {
    let mut servers = servers(3);
    lock(&servers[..2], "r", "me");
    let example = example("status");
    let check = |args: &[&str], code| {
        let output = status(&servers, &[&["--json"], args].concat());
        assert_code(&output, code);
        let [line] = &lines(&output)[..] else { panic!("{output:?}") };
        assert!(is_like(line, &example), "{line:#}\nis not like\n{example:#}");
        (line["outcome"].as_str().expect("a word").to_owned(), line["votes"].as_u64())
    };
    assert_eq!(check(&["r"], 0), ("held".into(), Some(2)));
    assert_eq!(check(&["--all"], 0), ("held".into(), Some(2)));
    assert_eq!(check(&["s"], 1), ("free".into(), Some(3)));
    lock(&servers[2..], "t", "me");
    set(&servers, 0, &["x"]);
    servers[1].command(&["DEL", "r"]).expect("an answer");
    set(&servers, 2, &["y"]);
    assert_eq!(check(&["r"], 1), ("split".into(), Some(0)));
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    let output = status(&servers, &["--json", "r"]);
    assert_code(&output, 69);
    let line = &lines(&output)[0];
    assert!(is_like(line, &example) && line["outcome"] == "unknown", "{line:#}");
}

/// macOS rejects socket options once the server has reset the connection.
#[test]
fn rejected_socket_options_do_not_hide_the_reply() {
    let strace = || {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-e", "inject=setsockopt:error=EINVAL"]);
        strace
    };
    if !strace().arg("true").output().is_ok_and(|output| output.status.success()) {
        return println!("skipped: `strace` is missing or cannot trace");
    }
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "secret"]).expect("an answer");
    for args in [&["status", "r"][..], &["check"]] {
        let mut command = with_nodes(&servers, strace());
        let output = output(command.arg(env!("CARGO_BIN_EXE_quorlock")).args(args));
        assert!(stdout(&output).contains("password"), "{output:?}");
    }
}
