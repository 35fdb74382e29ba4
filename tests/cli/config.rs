//! Configuration sources and their precedence.

use std::{io::Write, os::unix::fs::PermissionsExt};

use quorlock::ShardedLocker;
use test_support::{eager_url, features::ACL};

use crate::*;

/// Writes a configuration file and returns its scratch directory and path.
fn file(test: &str, text: &str) -> (Scratch, String) {
    let scratch = Scratch::new(test);
    fs::write(scratch.path("quorlock.toml"), text).expect("a file");
    let path = scratch.text("quorlock.toml");
    (scratch, path)
}

/// Returns the line that `quorlock config` prints for `key`.
#[track_caller]
fn shown(command: &mut Command, key: &str) -> String {
    let output = output(command);
    assert_code(&output, 0);
    let line = stdout(&output).lines().find(|line| line.starts_with(&format!("{key} = ")));
    line.unwrap_or_else(|| panic!("no {key}: {output:?}")).into()
}

const TWO_GROUPS: &str = "
default = 'billing'

[group.billing]
nodes = ['redis://:hunter2@a', 'redis://b?db=2', 'redis://c']
ttl = '1m'
connect_timeout = '2s'

[group.other]
nodes = ['redis://d']
";

#[test]
fn arguments_override_variables_and_variables_override_the_file() {
    let (scratch, path) = file("precedence", TWO_GROUPS);
    let config = |args: &[&str]| quorlock(&[&["config", "--config", &path], args].concat());
    let group = format!(" # {path}, group billing");
    let nodes = r#"nodes = ["redis://a:6379", "redis://b:6379?db=2", "redis://c:6379"]"#;
    assert_eq!(shown(&mut config(&[]), "nodes"), format!("{nodes}{group}"));
    assert_eq!(shown(&mut config(&[]), "ttl"), format!(r#"ttl = "60s"{group}"#));
    assert_eq!(shown(&mut config(&[]), "spin"), r#"spin = "0ns" # default"#);
    assert_eq!(shown(&mut config(&[]), "keep_alive"), "keep_alive = true # default");
    assert_eq!(
        shown(config(&[]).env("QUORLOCK_CONNECT_TIMEOUT", "3s"), "connect_timeout"),
        r#"connect_timeout = "3s" # QUORLOCK_CONNECT_TIMEOUT"#
    );
    let mut given = config(&["--connect-timeout", "4s"]);
    let given = shown(given.env("QUORLOCK_CONNECT_TIMEOUT", "3s"), "connect_timeout");
    assert_eq!(given, r#"connect_timeout = "4s" # argument"#);

    // Selecting the group and the file.
    assert!(shown(&mut config(&["-g", "other"]), "nodes").contains("redis://d:6379"));
    let exported = &mut config(&["-g", "other"]);
    assert!(shown(exported.env("QUORLOCK_NODES", "redis://x"), "nodes").contains("redis://d:6379"));
    assert!(shown(config(&[]).env("QUORLOCK_GROUP", "other"), "nodes").contains("redis://d:6379"));
    let mut found = quorlock(&["config"]);
    found.env("XDG_CONFIG_HOME", scratch.path(""));
    assert!(shown(&mut found, "ttl").ends_with("group billing"));
    assert!(shown(quorlock(&["config"]).env("QUORLOCK_CONFIG", &path), "ttl").contains("60s"));
    // Nodes from an argument get no settings from the file, which may include a password.
    let other = shown(&mut config(&["-N", "redis://x"]), "ttl");
    assert_eq!(other, r#"ttl = "15s" # default"#);
    let all = output(config(&[]).env("QUORLOCK_PASSWORD", "hunter2"));
    assert!(!stdout(&all).contains("hunter2") && stdout(&all).contains("QUORLOCK_PASSWORD"));
}

/// This includes options that are not locker settings. Arguments take precedence.
#[test]
fn run_options_can_be_set_by_variables() {
    let servers = servers(1);
    let _held = start(&mut run(&servers, &["r", "sleep", "60"]));
    wait_until_held(&servers);
    let refused = |args: &[&str], code| {
        let mut command = run(&servers, &[args, &["r", "true"]].concat());
        command.env("QUORLOCK_TIMEOUT", "2s").env("QUORLOCK_CONFLICT_EXIT_CODE", "9");
        assert_code(&output(&mut command), code);
    };
    refused(&[], 9);
    refused(&["-n", "-E", "8"], 8);
    let mut command = run(&servers, &["free", "-c", "echo $QUORLOCK_FENCING_TOKEN"]);
    command.env("QUORLOCK_FENCING", "1").env("QUORLOCK_VERBOSE", "no");
    let output = output(&mut command);
    assert!(stdout(&output).trim().parse::<u64>().is_ok(), "{output:?}");
    assert_eq!(stderr(&output), "");
}

/// The command and a `ShardedLocker` must map each resource to the same group.
#[test]
fn nested_groups_route_like_a_sharded_locker() {
    let (first, second) = (servers(1), servers(1));
    let (a, b) = (eager_url(first[0].tcp_url()), eager_url(second[0].tcp_url()));
    let text = format!("[group.orders.groups]\na = ['{a}']\nb = ['{b}']\n");
    let (_scratch, path) = file("sharded", &text);
    let locker = ShardedLocker::builder().group("a", [a]).group("b", [b]).connect().unwrap();
    for resource in ["orders/1", "orders/42"] {
        let run =
            || output(quorlock(&["run", "-n", resource, "true"]).env("QUORLOCK_CONFIG", &path));
        let guard = locker.lock(resource).try_acquire().unwrap();
        assert_code(&run(), 1);
        guard.release().unwrap();
        assert_code(&run(), 0);
    }
    assert_eq!([locker.group_of("orders/1"), locker.group_of("orders/42")], ["a", "b"]);
    let mut both = quorlock(&["run", "-r", "orders/1", "-r", "orders/42", "true"]);
    let refused = output(both.env("QUORLOCK_CONFIG", &path));
    assert_code(&refused, 64);
    assert!(stderr(&refused).contains("belong to different groups, a and b; "), "{refused:?}");
}

#[test]
fn nodes_and_passwords_are_read_from_files_and_variables() {
    let servers = servers(1);
    if features::lacks(&servers[0], ACL) {
        return;
    }
    let user = ["ACL", "SETUSER", "ann", "on", ">hun,ter2", "~*", "&*", "+@all"];
    servers[0].command(&user).unwrap();
    servers[0].command(&["ACL", "SETUSER", "default", "-set"]).unwrap();
    let scratch = Scratch::new("secrets");
    let [nodes, password] = ["nodes", "password"].map(|name| scratch.text(name));
    fs::write(&nodes, format!("{}\n", servers.tcp_urls()[0])).unwrap();
    fs::write(&password, "hun,ter2\n").unwrap();
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
    let run = |variable: &str, value: &str| {
        let show = "echo $QUORLOCK_NODES $QUORLOCK_PASSWORD";
        let mut command =
            quorlock(&["run", "--clear-env", "--node-timeout", "10s", "r", "-c", show]);
        command.env("QUORLOCK_NODES_FILE", &nodes).env("QUORLOCK_USER", "ann");
        output(command.env(variable, value))
    };
    for (variable, value) in
        [("QUORLOCK_PASSWORD", "hun,ter2"), ("QUORLOCK_PASSWORD_FILE", &*password)]
    {
        let output = run(variable, value);
        assert_code(&output, 0);
        assert_eq!((stdout(&output), stderr(&output)), ("\n", ""), "{variable}");
    }
    fs::set_permissions(&password, fs::Permissions::from_mode(0o644)).unwrap();
    let told = run("QUORLOCK_PASSWORD_FILE", &password);
    let warning = format!(
        "quorlock: warning: the password file {password} is readable by all users; restrict it with chmod o-r\n"
    );
    assert_eq!(stderr(&told), warning);
}

#[test]
fn carriage_returns_are_stripped_from_settings() {
    let (scratch, path) = file("crlf", TWO_GROUPS);
    fs::write(scratch.path("nodes"), "redis://x\r\n").unwrap();
    let variables = [
        ("CONFIG", &*path),
        ("GROUP", "billing"),
        ("NODES_FILE", &scratch.text("nodes")),
        ("KEY_PREFIX", "locks/"),
        ("CLIENT_NAME", "ann"),
        ("TTL_MAX", "5m"),
        ("LABEL", ""),
        ("PASSWORD", ""),
    ];
    let [unix, windows] = ["", "\r"].map(|end| {
        let variables =
            variables.map(|(name, value)| (format!("QUORLOCK_{name}"), format!("{value}{end}")));
        output(quorlock(&["config"]).envs(variables))
    });
    assert_code(&windows, 0);
    assert_eq!((stdout(&windows), stderr(&unix)), (stdout(&unix), ""));
    assert_eq!(stderr(&windows), "");
}

#[test]
fn carriage_returns_are_stripped_from_option_variables() {
    let (servers, scratch) = (servers(1), Scratch::new("crlf"));
    let mut command = run(&servers, &["r", "-c", "echo $QUORLOCK_FENCING_TOKEN"]);
    command.env("QUORLOCK_FENCING", "false\r").env("QUORLOCK_VERBOSE", "\r");
    command.env("QUORLOCK_MAX_HOLD", "1h\r").env("QUORLOCK_ON_LOST", "ignore\r");
    let plain = output(command.env("QUORLOCK_REPORT", scratch.text("report") + "\r"));
    assert_eq!((stdout(&plain), stderr(&plain)), ("\n", ""));
    assert!(scratch.path("report").exists());
    let fenced = output(command.env("QUORLOCK_FENCING", "true\r"));
    assert!(stdout(&fenced).trim().parse::<u64>().is_ok(), "{fenced:?}");
    assert_code(&output(command.env("QUORLOCK_MAX_HOLD", "soon\r")), 64);
}

#[test]
fn key_prefix_argument_keeps_its_carriage_return() {
    let servers = servers(1);
    let mut command = run(&servers, &["--key-prefix", "locks/\r", "--at-least", "1h", "r", "true"]);
    assert_eq!(stderr(&output(command.env("QUORLOCK_KEY_PREFIX", "locks/\r"))), "");
    assert!(servers[0].get("locks/\rr").unwrap().is_some());
}

#[test]
fn ignored_config_file_causes_a_warning() {
    let (scratch, path) = file("ignored", TWO_GROUPS);
    let config = || quorlock(&["config", "-N", "redis://x"]);
    for (path, detail) in [(&path, "--group"), (&scratch.text("missing"), "No such file")] {
        for command in [config().args(["--config", path]), config().env("QUORLOCK_CONFIG", path)] {
            let output = output(command);
            assert_code(&output, 0);
            let warning = stderr(&output);
            assert!(warning.contains(&format!("{path} is ignored")), "{warning}");
            assert!(warning.contains(detail), "{warning}");
        }
    }
    assert_eq!(stderr(&output(config().args(["--config", &path, "-g", "other"]))), "");
    assert_eq!(stderr(&output(config().env("XDG_CONFIG_HOME", scratch.path("")))), "");
}

#[test]
fn durations_mean_the_same_in_every_source() {
    const EXPECTED: &str = r#"connect_timeout = "45s" # "#;
    for time in ["45", "45 s", "45sec", "0.75min", "0m45s", "44s 1000ms"] {
        let (_scratch, path) = file("durations", &format!("[group.a]\nconnect_timeout = '{time}'"));
        for command in [
            &mut quorlock(&["config", "--connect-timeout", time]),
            quorlock(&["config"]).env("QUORLOCK_CONNECT_TIMEOUT", time),
            quorlock(&["config"]).env("QUORLOCK_CONNECT_TIMEOUT", format!("\"{time}\"")),
            &mut quorlock(&["config", "--config", &path]),
        ] {
            assert!(shown(command, "connect_timeout").starts_with(EXPECTED), "{command:?}");
        }
    }
    let (_scratch, path) = file("durations", "[group.a]\nconnect_timeout = 45");
    assert!(
        shown(&mut quorlock(&["config", "--config", &path]), "connect_timeout")
            .starts_with(EXPECTED)
    );
}

/// Returns `text` as editors save it: with CRLF and a byte order mark, in UTF-8 and in UTF-16.
fn encodings(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), text.clone().into_bytes()]
}

#[test]
fn files_are_read_in_common_encodings() {
    const PASSWORD: &str = " # p\u{e4}ss ";
    let server = Server::start().unwrap();
    server.command(&["CONFIG", "SET", "requirepass", PASSWORD]).unwrap();
    let (scratch, url) = (Scratch::new("encodings"), eager_url(server.tcp_url()));
    let password = scratch.text("password");
    let passwords = encodings(&format!("{PASSWORD}\n"));
    for (variable, text) in [
        ("QUORLOCK_NODES_FILE", format!("# production\n{url} # first\n#{url}\n")),
        ("QUORLOCK_CONFIG", format!("[group.a]\nnodes = ['{url}']\n")),
    ] {
        for (nodes, secret) in encodings(&text).iter().zip(&passwords) {
            fs::write(scratch.path("nodes"), nodes).unwrap();
            fs::write(&password, secret).unwrap();
            let mut run = quorlock(&["run", "--node-timeout", "10s", "r", "true"]);
            run.env(variable, scratch.path("nodes")).env("QUORLOCK_PASSWORD_FILE", &password);
            assert_code(&output(&mut run), 0);
        }
    }
}

#[test]
fn files_can_be_pipes() {
    for (variable, text) in [
        ("QUORLOCK_NODES_FILE", "redis://a"),
        ("QUORLOCK_CONFIG", "[group.a]\nnodes = ['redis://a']"),
    ] {
        let mut command = quorlock(&["config"]);
        let mut running = start(command.env(variable, "/dev/stdin").stdin(Stdio::piped()));
        let stdin = running.child.as_mut().unwrap().stdin.take();
        stdin.unwrap().write_all(text.as_bytes()).unwrap();
        let output = running.output();
        assert!(stdout(&output).contains(r#"nodes = ["redis://a:6379"]"#), "{output:?}");
    }
    // Checking a password in a pipe would consume it, or block as it would here.
    let scratch = Scratch::new("pipe");
    assert!(Command::new("mkfifo").arg(scratch.path("pipe")).status().unwrap().success());
    let mut config = quorlock(&["config", "-N", "redis://a"]);
    assert_eq!(stderr(&output(config.env("QUORLOCK_PASSWORD_FILE", scratch.path("pipe")))), "");
}

#[test]
fn run_waits_for_a_password_file_only_if_it_may_be_unfinished() {
    let (servers, scratch) = (servers(1), Scratch::new("unusable"));
    for (contents, waits) in [(&b""[..], true), (b"\xff\xfep\0\n", false), (&[b'p'; 70_000], false)]
    {
        fs::write(scratch.path("password"), contents).unwrap();
        let mut run = quorlock(&["run", "-N", &servers.tcp_urls()[0], "--wait", "5s", "r", "true"]);
        let output = output(run.env("QUORLOCK_PASSWORD_FILE", scratch.path("password")));
        assert_code(&output, 69);
        assert!(stderr(&output).contains("cannot read the password file"), "{output:?}");
        assert_eq!(stderr(&output).contains("trying again"), waits, "{output:?}");
    }
}

/// Covers fault L23.
#[test]
fn oversized_files_are_rejected() {
    let (servers, scratch) = (servers(1), Scratch::new("oversized"));
    fs::File::create(scratch.path("large")).unwrap().set_len(5 << 20).unwrap();
    let plain = servers[0].tcp_url();
    let tls = plain.replace("redis://", "rediss://");
    for path in [&*scratch.text("large"), "/dev/zero"] {
        for (variable, nodes, code, limit) in [
            ("QUORLOCK_CONFIG", "", 64, "1 MiB"),
            ("QUORLOCK_NODES_FILE", "", 64, "64 KiB"),
            ("QUORLOCK_PASSWORD_FILE", &plain, 69, "64 KiB"),
            ("QUORLOCK_CA", &tls, 64, "4 MiB"),
        ] {
            let mut run = quorlock(&["run", "-n", "r", "true"]);
            let output = output(run.env(variable, path).env("QUORLOCK_NODES", nodes));
            assert_code(&output, code);
            let expected = format!("larger than {limit}");
            assert!(stderr(&output).contains(&expected), "{variable}: {output:?}");
            assert!(stderr(&output).contains(path), "{variable}: {output:?}");
        }
    }
}

#[test]
fn config_reports_the_values_that_run_rejects() {
    let servers = servers(1);
    let plain = servers[0].tcp_url();
    let tls = plain.replace("redis://", "rediss://");
    for (nodes, variable, value, expected) in [
        (&plain, "QUORLOCK_TTL", "5ms", "set by QUORLOCK_TTL"),
        (&plain, "QUORLOCK_TTL_MAX", "5ms", "set by QUORLOCK_TTL_MAX"),
        (&plain, "QUORLOCK_LABEL", "a b", "set by QUORLOCK_LABEL"),
        (&plain, "QUORLOCK_RETRY_MIN", "1h", "retry: "),
        (&plain, "QUORLOCK_USER", "ann", "password: "),
        (&plain, "QUORLOCK_PASSWORD_FILE", "/dev/null", "the file is empty"),
        (&plain, "QUORLOCK_PASSWORD_FILE", "/no/such", "No such file"),
        (&plain, "QUORLOCK_MAX_HOLD", "soon", "--max-hold"),
        (&plain, "QUORLOCK_NODES", &format!("{plain},{plain}"), "configured twice"),
        (&tls, "QUORLOCK_CA", "/no/such", "No such file"),
        (&tls, "QUORLOCK_PIN", "12", "pin"),
    ] {
        let [config, run] = [&["config"][..], &["run", "-n", "r", "true"]]
            .map(|args| output(quorlock(args).env("QUORLOCK_NODES", nodes).env(variable, value)));
        assert!(matches!(run.status.code(), Some(64 | 69)), "{run:?}");
        assert_code(&config, 0);
        assert!(stdout(&config).contains("nodes = "), "{config:?}");
        let warnings: Vec<_> = stderr(&config).lines().collect();
        assert!(matches!(*warnings, [only] if only.contains(expected)), "{variable}: {config:?}");
    }
}

#[test]
fn config_reports_each_invalid_value_of_a_file() {
    for nodes in ["nodes = ['redis://a']", "groups = { a = ['redis://a'], b = ['redis://b'] }"] {
        let settings = "ttl = '5ms'\nttl_max = '1s'\nspin = '1s'\npassword_file = '/no/such'";
        let (_scratch, path) = file("invalid", &format!("[group.a]\n{nodes}\n{settings}"));
        let output = output(&mut quorlock(&["config", "--config", &path]));
        let names = stderr(&output).lines().map(|line| line.split(": ").nth(2).unwrap());
        assert_eq!(names.collect::<Vec<_>>(), ["ttl", "spin", "password_file"], "{output:?}");
    }
}

#[test]
fn config_warns_about_tls_settings_without_a_tls_node() {
    let pin = "ab".repeat(32);
    let config = |url| output(quorlock(&["config", "-N", url]).env("QUORLOCK_PIN", &pin));
    assert!(stderr(&config("redis://a")).contains("pin: no node uses TLS"));
    let with_ca = output(quorlock(&["config", "-N", "redis://a"]).env("QUORLOCK_CA", "/dev/null"));
    assert!(stderr(&with_ca).contains("no node has a rediss:// URL"));
    let encrypted = config("redis://a?ssl=true");
    assert!(stdout(&encrypted).contains(&format!("pin = [\"{pin}\"] # QUORLOCK_PIN")));
    assert_eq!(stderr(&encrypted), "");
}

#[test]
fn pin_is_never_dropped_silently() {
    let (servers, scratch) = (servers(1), Scratch::new("dropped-pin"));
    let mut run = quorlock_on(&servers, &["run", "-n", "r", "true"]);
    let plain = output(run.env("QUORLOCK_PIN", "ab".repeat(32)));
    assert_code(&plain, 64);
    assert!(stderr(&plain).contains("pin: no node uses TLS"), "{plain:?}");

    let (file, url) = (scratch.text("q.toml"), servers[0].tcp_url().replace("redis:", "rediss:"));
    fs::write(&file, format!("[group.a]\nnodes = ['{url}']\npin = []")).unwrap();
    let empty = output(&mut quorlock(&["run", "--config", &file, "-n", "r", "true"]));
    assert_code(&empty, 64);
    assert!(stderr(&empty).contains("`pin` must be a SHA-256 fingerprint"), "{empty:?}");
}

#[test]
fn url_as_a_key_does_not_show_its_password() {
    let scratch = Scratch::new("url-key");
    let file = scratch.text("q.toml");
    fs::write(&file, "[group.a]\n'redis://:hunter2@127.0.0.1' = 1").unwrap();
    let refused = output(&mut quorlock(&["config", "--config", &file]));
    assert!(stderr(&refused).contains(r#"unknown key "***""#), "{refused:?}");
}

#[test]
fn connection_strings_of_other_clients_work_and_hide_the_password() {
    let server = Server::start().unwrap();
    server.command(&["CONFIG", "SET", "requirepass", "hunter2"]).unwrap();
    let (tcp, unix) = (server.tcp_url(), server.unix_url());
    let socket = unix.trim_start_matches("unix:");
    for (url, code) in [
        (format!("{tcp}?password=hunter2&protocol=3"), 0),
        (format!("\"{tcp}/0?password=hunter2\""), 0),
        (format!("redis+unix://:hunter2@{socket}"), 0),
        // The server has no TLS, and the client must not fall back to plain text.
        (format!("{tcp}?password=hunter2&ssl=true"), 69),
        (format!("{tcp}?password=hunter2&timeout=5"), 64),
        (format!("127.0.0.1:{},password=hunter2", server.port()), 64),
    ] {
        let run =
            || quorlock(&["run", "-vn", "--node-timeout=10s", "--restart-guard=after-change"]);
        let by_argument = output(run().args(["-N", &url, "r", "true"]));
        let by_variable = output(run().args(["r", "true"]).env("QUORLOCK_NODES", &url));
        assert_code(&by_argument, code);
        assert_code(&by_variable, code);
        let config = output(&mut quorlock(&["config", "-N", &url]));
        let all = format!("{by_argument:?} {by_variable:?} {config:?}");
        assert!(!all.contains("hunter2"), "{all}");
    }
}

#[test]
fn a_line_break_in_a_group_name_stays_in_the_comment() {
    let (_scratch, path) = file("comment", "[group.\"a\\nb\"]\nnodes = ['redis://a']");
    let line = shown(&mut quorlock(&["config", "--config", &path]), "nodes");
    assert!(line.ends_with(r"group a\nb"), "{line}");
}
