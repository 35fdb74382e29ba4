//! `--at-least`, `--max-hold` and nested runs on the same resource.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::*;

/// Returns the remaining TTL of the lock on each server, in seconds.
fn lives(servers: &Servers) -> Vec<i64> {
    let left = |server: &Server| match server.command(&["PTTL", "tick"]).expect("an answer") {
        Answer::Integer(ms) => ms / 1000,
        answer => panic!("PTTL: {answer:?}"),
    };
    servers.iter().map(left).collect()
}

#[test]
fn at_least_blocks_a_later_run_of_the_same_job() {
    let servers = servers(3);
    let tick = ["--at-least", "10m", "-n", "tick", "echo", "ran"];
    let first = output(&mut run(&servers, &tick));
    assert_code(&first, 0);
    assert_eq!(stdout(&first), "ran\n");
    // The key outlives the TTL, and the command did not wait for it to expire.
    assert!(lives(&servers).iter().all(|secs| (300..=600).contains(secs)), "{:?}", lives(&servers));
    assert_code(&output(&mut run(&servers, &tick)), 1);
}

#[test]
fn at_least_lasts_for_a_month_whatever_ttl_max_is() {
    let servers = servers(1);
    let tick = ["--ttl-max", "1m", "--at-least", "31d", "-w", "0.2", "tick", "true"];
    let first = output(&mut run(&servers, &tick));
    assert_eq!((first.status.code(), stderr(&first)), (Some(0), ""));
    assert!((30 * 86_400..=31 * 86_400).contains(&lives(&servers)[0]));
    assert_code(&output(&mut run(&servers, &tick)), 1);
}

#[test]
fn default_ttl_is_lowered_to_ttl_max() {
    let servers = servers(1);
    for (max, ttl) in [("10s", ":10000ms:"), ("1m", ":15000ms:")] {
        let script = format!("true | quorlock hold --ttl-max {max} r");
        let handle = output(&mut shell(&servers, &Scratch::new("default"), &script));
        assert!(stdout(&handle).contains(ttl), "{handle:?}");
    }
}

#[test]
fn example_crontab_runs_the_job_on_one_host() {
    let crontab = include_str!("../../examples/crontab");
    // Skip the five schedule fields.
    let job = crontab.lines().last().and_then(|line| line.splitn(6, ' ').last()).expect("a job");
    let job = job.replace("quorlock", env!("CARGO_BIN_EXE_quorlock"));
    let servers = servers(3);
    let does = |command: &str, hosts: usize| {
        let line = job.replace("./backup", command);
        let host = |_| {
            let mut shell = Command::new("sh");
            shell.args(["-c", &line]).env("QUORLOCK_NODES", servers.tcp_urls().join(","));
            shell.env("XDG_CONFIG_HOME", "/no/such/folder").env("QUORLOCK_NODE_TIMEOUT", "5s");
            start(&mut shell)
        };
        let hosts: Vec<_> = (0..hosts).map(host).collect();
        let outputs = hosts.into_iter().map(Running::output);
        outputs.map(|output| stdout(&output).to_owned() + stderr(&output)).collect::<String>()
    };
    assert_eq!(does("echo made", 5), "made\n");
    servers.iter().for_each(|server| assert!(server.command(&["FLUSHALL"]).is_ok()));
    let mail = does("no-such-program", 1);
    assert!(mail.contains("no-such-program"), "{mail:?}");
}

#[test]
fn at_least_releases_if_it_has_elapsed_or_the_command_did_not_start() {
    let servers = servers(3);
    for (args, code) in [
        (&["--at-least", "0.2", "r", "-c", "sleep 0.3; exit 4"][..], 4),
        (&["--at-least", "10m", "r", "no-such-command"], 127),
        (&["--at-least", "10m", "r", "/etc/passwd"], 126),
    ] {
        assert_code(&output(&mut run(&servers, args)), code);
        assert_eq!(keys(&servers), 0, "{args:?}");
    }
}

#[test]
fn max_hold_terminates_the_command() {
    let servers = servers(3);
    // The shell may report that its `sleep` was terminated.
    let line = "exec 2>/dev/null; trap 'echo told; exit 0' TERM; while :; do sleep 0.05; done";
    let ended = output(&mut run(&servers, &["--max-hold", "1", "r", "-c", line]));
    assert_code(&ended, 75);
    assert_eq!(stdout(&ended), "told\n");
    assert_eq!(
        stderr(&ended),
        "quorlock: the --max-hold limit was reached; terminating the command\n"
    );
    assert_eq!(keys(&servers), 0);
}

/// The lock then expires after one TTL.
#[test]
fn max_hold_with_on_lost_ignore_lets_the_command_finish() {
    let servers = servers(1);
    let scratch = Scratch::new("max-hold");
    let line = format!("{}; exit 5", scratch.until_end());
    let args = ["-t", "1", "--max-hold", "0.5", "--on-lost", "ignore", "r", "-c", &line];
    let running = start_telling(&mut run(&servers, &args), &scratch);
    scratch.wait_until_told("the --max-hold limit was reached; the command keeps running");
    eventually("the lock's end", || keys(&servers) == 0);
    scratch.end();
    assert_code(&running.output(), 5);
}

#[test]
fn max_hold_exports_the_deadline() {
    let servers = servers(1);
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let told = |args: &[&str]| {
        let show = ["r", "-c", "echo ${QUORLOCK_DEADLINE-none}"];
        let mut command = run(&servers, &[args, &show].concat());
        stdout(&output(command.env("QUORLOCK_DEADLINE", "7"))).trim().to_owned()
    };
    let before = now();
    let deadline: u64 = told(&["--max-hold", "1h"]).parse().expect("a number");
    assert!((before + 3599..=now() + 3600).contains(&deadline), "{deadline}");
    // The deadline of an enclosing lock is not inherited.
    assert_eq!(told(&[]), "none");
}

#[test]
fn nested_run_does_not_wait_for_an_enclosing_lock() {
    let servers = servers(3);
    let quorlock = env!("CARGO_BIN_EXE_quorlock");
    let line = format!("{quorlock} run r -- echo never; echo $?");
    let nested = output(&mut run(&servers, &["r", "-c", &line]));
    assert_eq!(stdout(&nested), "1\n");
    assert_eq!(
        stderr(&nested),
        "quorlock: cannot lock \"r\": this command runs under that lock, so waiting without a time \
         limit could deadlock; to wait in the background, use setsid, and pass --wait or unset \
         QUORLOCK_TOKEN\n"
    );
    // The enclosing lock may be several levels up.
    let line =
        format!("{quorlock} run s -- {quorlock} run t -- {quorlock} run -E 9 r -- echo never");
    let nested = output(&mut run(&servers, &["r", "-c", &line]));
    assert_code(&nested, 9);
    assert!(stderr(&nested).contains("this command runs under that lock"), "{nested:?}");
    // A different prefix makes it a different lock.
    let line = format!("{quorlock} run --key-prefix other/ r -- echo nested");
    assert_eq!(stdout(&output(&mut run(&servers, &["r", "-c", &line]))), "nested\n");

    let scratch = Scratch::new("background");
    let behind = format!(
        "env -u QUORLOCK_TOKEN {quorlock} run r -c 'echo behind > {}'",
        scratch.text("behind")
    );
    assert_code(
        &output(&mut run(&servers, &["-o", "r", "-c", &format!("{behind} >&- 2>&- &")])),
        0,
    );
    assert_eq!(scratch.line("behind"), "behind");
    eventually("its end", || keys(&servers) == 0);
}

#[test]
fn release_on_failure_lets_a_retry_run_until_it_succeeds() {
    let servers = servers(1);
    let tick = |args: &[&str]| {
        let options = ["-n", "-E", "0", "--at-least", "1h", "--release-on-failure", "tick"];
        output(run(&servers, &options).args(args))
    };
    assert_code(&tick(&["-c", "exit 3"]), 3);
    assert_ended_by(&tick(&["-c", "kill -KILL $$"]), Signal::KILL);
    // The scheduler sees a failure, although the command exits with 0.
    assert_code(&tick(&["--max-hold", "0.5", "-c", "trap 'exit 0' TERM; sleep 60 & wait"]), 75);
    for expected in ["ran\n", ""] {
        let retry = tick(&["echo", "ran"]);
        assert_eq!((retry.status.code(), stdout(&retry), stderr(&retry)), (Some(0), expected, ""));
    }
}
