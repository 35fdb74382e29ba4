//! Configuration sources and their precedence.

use std::os::unix::fs::PermissionsExt;

use quorlock::ShardedLocker;

use crate::{features::ACL, *};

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
    assert_eq!(other, r#"ttl = "30s" # default"#);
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
    let (a, b) = (first[0].tcp_url(), second[0].tcp_url());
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
    assert!(stderr(&refused).contains("belong to several groups, a and b: "), "{refused:?}");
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
    fs::write(&nodes, format!("{}\n", servers[0].tcp_url())).unwrap();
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
    let warning = format!("quorlock: warning: everybody on this machine can read {password}\n");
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
        ("USER", "ann"),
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
    assert!(stderr(&windows).contains("QUORLOCK_KEY_PREFIX ends in a carriage return"));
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
