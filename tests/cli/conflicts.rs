//! The message that explains why a lock could not be acquired.

use crate::*;

/// Runs `quorlock run` with `args`, expects a conflict, and returns the message.
#[track_caller]
fn conflict(servers: &Servers, args: &[&str]) -> String {
    let refused = output(quorlock_on(servers, &["run"]).args(args).arg("true"));
    assert_code(&refused, 1);
    stderr(&refused).into()
}

/// Acquires a lock as `label` and returns how messages name that holder.
#[track_caller]
fn hold(servers: &Servers, label: &str, args: &[&str]) -> String {
    let acquired =
        output(quorlock_on(servers, &["acquire", "-t", "10m", "--label", label]).args(args));
    assert_code(&acquired, 0);
    format!("{}… ({label})", &stdout(&acquired)[..8])
}

#[test]
fn conflict_names_the_holders_of_every_lock_kind() {
    let servers = servers(1);
    let ann = hold(&servers, "ann", &["plain"]);
    let bob = hold(&servers, "bob", &["-s", "read"]);
    let eve = hold(&servers, "eve", &["--permits", "1", "permit"]);
    let held = format!("held by {ann} on 1 of 1 nodes, expires in ");
    for (args, expected) in [
        (&["-n", "plain"][..], format!("\"plain\": {held}")),
        (&["-n", "-s", "plain"], format!("\"plain\": {held}")),
        (&["-n", "-r", "a", "-r", "plain"], format!("\"a\", \"plain\": \"plain\": {held}")),
        (&["-w", "0.2", "plain"], format!("\"plain\" within 200ms: {held}")),
        (&["-n", "read"], format!("\"read\": shared by 1: {bob} taken ")),
        (
            &["-n", "--permits", "1", "permit"],
            format!("\"permit\": 1 permit is taken: {eve} taken "),
        ),
    ] {
        let message = conflict(&servers, args);
        assert!(message.starts_with(&format!("quorlock: cannot lock {expected}")), "{message}");
    }
}

#[test]
fn verbose_reports_a_conflict_even_with_exit_code_zero() {
    let servers = servers(1);
    let ann = hold(&servers, "ann", &["r"]);
    let skipped = output(&mut quorlock_on(&servers, &["run", "-vnE0", "r", "true"]));
    assert_code(&skipped, 0);
    assert!(
        stderr(&skipped).contains(&ann) && stderr(&skipped).contains("1 refused"),
        "{skipped:?}"
    );
}

/// With this connect timeout, waiting for the silent node would take a minute.
#[test]
fn conflict_does_not_wait_for_a_silent_node() {
    let servers = servers(3);
    hold(&servers, "ann", &["r"]);
    servers[2].pause().unwrap();
    let mut urls = servers.tcp_urls();
    urls[2] += "&connect_timeout=60s";
    let mut command = quorlock_on(&servers, &["run", "-n", "r", "true"]);
    let started = Instant::now();
    assert_code(&output(command.env("QUORLOCK_NODES", urls.join(","))), 1);
    assert!(started.elapsed() < Duration::from_secs(60), "it waited for the silent node");
}

#[test]
fn status_names_a_key_of_another_type() {
    let servers = servers(1);
    servers[0].command(&["LPUSH", "r", "x"]).unwrap();
    let cause = "\"r\": not a lock: the key holds other data on 1 of 1 nodes; \
                 use another name or a --key-prefix\n";
    let status = output(&mut quorlock_on(&servers, &["status", "r"]));
    assert_code(&status, 1);
    assert!(stdout(&status).ends_with(cause), "{status:?}");
}

#[test]
fn node_that_replies_with_an_error_is_not_reported_as_silent() {
    let servers = servers(1);
    servers[0].command(&["CONFIG", "SET", "requirepass", "secret"]).unwrap();
    let status = output(&mut quorlock_on(&servers, &["status", "r"]));
    assert_code(&status, 69);
    assert!(stdout(&status).contains("  error: "), "{status:?}");
    assert!(!stdout(&status).contains("answer"), "{status:?}");
}

#[test]
fn release_with_a_dead_minority_is_not_reported_as_unconfirmed() {
    let mut servers = servers(3);
    let scratch = Scratch::new("dead-minority");
    let running = start(&mut run(&servers, &["-v", "r", "-c", &scratch.until_end()]));
    wait_until_held(&servers);
    servers[2].kill().unwrap();
    scratch.end();
    let output = running.output();
    assert_code(&output, 0);
    assert!(!stderr(&output).contains("confirm"), "{output:?}");
}

/// On a busy machine, a reply can miss the few milliseconds that the last attempt has.
#[test]
fn end_of_the_wait_does_not_hide_a_quorum_of_refusals() {
    let servers = servers(3);
    for server in servers.iter() {
        server.command(&["SET", "r", "other", "EX", "600"]).unwrap();
    }
    servers[2].pause().unwrap();
    let waiter = start(&mut quorlock_on(&servers, &["run", "-v", "-w", "3", "r", "true"]));
    eventually("the second attempt", || calls(&servers[1], &["set"]) >= 3);
    servers[1].pause().unwrap();
    let refused = waiter.output();
    assert_code(&refused, 1);
    assert!(stderr(&refused).contains("granted, 2 refused (need 2)"), "{}", stderr(&refused));
}
