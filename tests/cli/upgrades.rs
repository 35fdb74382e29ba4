//! Scripts that worked with an earlier release and must keep working.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt};

use crate::*;

/// Returns the value that `quorlock config` shows for `key` if its variable is set to `value`.
#[track_caller]
fn setting(key: &str, value: &str) -> String {
    let variable = format!("QUORLOCK_{}", key.to_ascii_uppercase());
    let output = output(quorlock(&["config"]).env(&variable, value));
    assert_code(&output, 0);
    let (before, after) = (format!("{key} = "), format!(" # {variable}"));
    let shown = stdout(&output).lines().find_map(|line| line.strip_prefix(&before));
    let shown = shown.and_then(|shown| shown.strip_suffix(&after));
    shown.unwrap_or_else(|| panic!("{key} is not shown: {output:?}")).trim_matches('"').into()
}

/// Returns `quorlock run` on `servers`, with timeouts that nested commands inherit.
fn patient_run(servers: &Servers, args: &[&str]) -> Command {
    let mut command = run(servers, args);
    command.env("QUORLOCK_NODE_TIMEOUT", "10s").env("QUORLOCK_CONNECT_TIMEOUT", "1m");
    command
}

#[test]
fn duration_variables_default_to_seconds() {
    for key in ["connect_timeout", "node_timeout", "timeout", "ttl", "ttl_max"] {
        assert_eq!(setting(key, "30"), "30s");
    }
    assert_eq!(setting("ttl", ".5"), "500ms");
    assert_eq!(setting("timeout", "0"), "0ns");
    // Numbers keep their meaning in other settings.
    assert_eq!(setting("label", "30"), "30");
    assert_eq!(setting("hand_overs", "3"), "3");
}

#[test]
fn boolean_variables_accept_common_spellings() {
    for (value, expected) in [("1", "true"), ("Yes", "true"), ("0", "false"), ("off", "false")] {
        assert_eq!(setting("repair", value), expected);
    }
    assert_eq!(setting("label", "yes"), "yes");
    assert_eq!(
        ["1", "Yes", "no"].map(|value| setting("fencing", value)),
        ["confirmed", "confirmed", "off"]
    );
}

#[test]
fn overridden_variables_are_not_read() {
    let servers = servers(1);
    let url = servers.tcp_urls().remove(0);
    for (variable, flag) in [
        ("CONFLICT_EXIT_CODE", &["-E", "9"][..]),
        ("CONNECT_TIMEOUT", &["--connect-timeout", "60"]),
        ("FENCING", &["--fencing"]),
        ("KEY_PREFIX", &["--key-prefix", "locks/"]),
        ("KILL_AFTER", &["--kill-after", "1"]),
        ("LABEL", &["--no-label"]),
        ("NODES", &["--node", &url]),
        ("NODE_TIMEOUT", &[]), // `run` passes the flag.
        ("ON_LOST", &["--on-lost", "kill"]),
        ("REPAIR", &["--repair"]),
        ("RESTART_GUARD", &["--restart-guard", "off"]),
        ("TIMEOUT", &["-w", "100"]),
        ("TTL", &["-t", "30"]),
        ("TTL_MAX", &["--ttl-max", "60"]),
    ] {
        for value in [&b"invalid value"[..], b"\xff"] {
            let mut command = patient_run(&servers, &[flag, &["r", "true"]].concat());
            command.env(format!("QUORLOCK_{variable}"), OsStr::from_bytes(value));
            let output = output(&mut command);
            assert!(output.status.success(), "{variable}: {output:?}");
        }
    }
    let mut config = quorlock(&["config", "--node", &url]);
    assert_code(&output(config.env("QUORLOCK_NODES_FILE", "/no/such/file")), 0);
}

#[test]
fn empty_option_variables_count_as_unset() {
    let servers = servers(1);
    let mut command = patient_run(&servers, &["r", "true"]);
    for variable in
        ["AT_LEAST", "CONFLICT_EXIT_CODE", "KILL_AFTER", "MAX_HOLD", "ON_LOST", "REPORT"]
    {
        command.env(format!("QUORLOCK_{variable}"), "");
    }
    assert_code(&output(&mut command), 0);
}

#[test]
fn background_run_with_bounded_wait_follows_its_parent() {
    let (servers, scratch) = (servers(1), Scratch::new("follow-up"));
    let (quorlock, code) = (env!("CARGO_BIN_EXE_quorlock"), scratch.text("code"));
    let line = format!(
        "({quorlock} run -w 200 r -- echo next; echo $? > {code}) & {}; echo first",
        scratch.until_end()
    );
    let parent = start(&mut patient_run(&servers, &["-o", "-t", "1h", "r", "-c", &line]));
    // The first SET is the parent's.
    eventually("the follow-up's attempt", || {
        calls(&servers[0], &["set"]) >= 2 || scratch.path("code").exists()
    });
    scratch.end();
    let output = parent.output();
    assert_eq!((stdout(&output), &*scratch.line("code")), ("first\nnext\n", "0"), "{output:?}");
}

#[test]
fn nested_run_that_times_out_names_the_enclosing_lock() {
    let servers = servers(1);
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    let args = ["-t", "1h", "r", quorlock, "run", "-w", "10", "-E", "9", "r", "true"];
    let output = output(&mut patient_run(&servers, &args));
    assert_code(&output, 9);
    assert!(stderr(&output).contains("this command runs under that lock"), "{output:?}");
}

#[test]
fn failover_marker_name_can_be_locked_on_plain_nodes() {
    let servers = servers(1);
    assert_code(&output(&mut patient_run(&servers, &["my-quorlock:run", "true"])), 0);
}
