//! The child process of `quorlock run`: its environment, descriptors and lifetime.

use crate::*;

#[test]
fn command_receives_the_resource_and_token() {
    let servers = servers(1);
    let line = r#"echo "$QUORLOCK_RESOURCE"; echo "$QUORLOCK_TOKEN""#;
    let output = output(&mut run(&servers, &["orders/4 2", "-c", line]));
    let lines: Vec<_> = stdout(&output).lines().collect();
    assert_eq!(lines[0], "orders/4 2");
    assert_eq!(lines[1].len(), 40);
    assert!(lines[1].bytes().all(|digit| digit.is_ascii_hexdigit()), "{lines:?}");
}

#[test]
fn exported_token_matches_the_stored_value() {
    let servers = servers(1);
    let scratch = Scratch::new("token");
    let line = format!("echo $QUORLOCK_TOKEN > {}; sleep 30", scratch.text("token"));
    let _holder = start(&mut run(&servers, &["r", "-c", &line]));
    let token = scratch.line("token");
    let value = servers[0].get("r").unwrap().expect("a lock");
    assert!(token.len() == 40 && value.starts_with(&format!("{token} ")), "{value}");
}

#[test]
fn exported_fencing_token_increases() {
    let servers = servers(3);
    let number = || {
        let line = r#"printf %s "$QUORLOCK_FENCING_TOKEN""#;
        let output = output(&mut run(&servers, &["--fencing", "r", "-c", line]));
        assert_code(&output, 0);
        stdout(&output).parse::<u64>().unwrap()
    };
    let (first, second) = (number(), number());
    assert!(first < second, "{first}, {second}");
}

#[test]
fn inherited_fencing_token_is_unset_without_fencing() {
    let servers = servers(1);
    let line = r#"echo "${QUORLOCK_FENCING_TOKEN-none}""#;
    let mut command = run(&servers, &["r", "-c", line]);
    let output = output(command.env("QUORLOCK_FENCING_TOKEN", "7"));
    assert_eq!(stdout(&output), "none\n");
}

#[test]
fn resource_may_contain_non_utf8_bytes() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let servers = servers(1);
    let mut command = run(&servers, &[]);
    command.arg(OsStr::from_bytes(b"\xff\n{x}")).args(["-c", "printf %s \"$QUORLOCK_RESOURCE\""]);
    let output = output(&mut command);
    assert_code(&output, 0);
    assert_eq!(output.stdout, b"\xff\n{x}");
}

/// The listing shows stdin, stdout, stderr and the listed directory itself.
///
/// Covers fault P6.
#[test]
#[cfg(target_os = "linux")]
fn the_command_inherits_no_socket() {
    let servers = servers(3);
    let output = output(&mut run(&servers, &["r", "--", "ls", "-l", "/proc/self/fd"]));
    assert_code(&output, 0);
    let listed = stdout(&output);
    assert!(!listed.contains("socket:") && !listed.contains("anon_inode"), "{listed}");
    let unlisted = quorlock_free_listing();
    assert_eq!(listed.lines().count(), unlisted, "{listed}");
}

/// Returns the length of the listing without quorlock, because the test may have inherited open
/// descriptors.
#[cfg(target_os = "linux")]
fn quorlock_free_listing() -> usize {
    let mut ls = Command::new("ls");
    let output = output(ls.args(["-l", "/proc/self/fd"]).stdin(Stdio::null()));
    stdout(&output).lines().count()
}

#[test]
fn command_inherits_stdin() {
    let servers = servers(1);
    let mut cat = start(run(&servers, &["r", "--", "cat"]).stdin(Stdio::piped()));
    let mut stdin = cat.child.as_mut().and_then(|child| child.stdin.take()).unwrap();
    std::io::Write::write_all(&mut stdin, b"through").unwrap();
    drop(stdin);
    assert_eq!(stdout(&cat.output()), "through");
}

/// No process would extend the lock, so the command must not keep running.
///
/// Covers fault P12.
#[test]
#[cfg(target_os = "linux")]
fn command_dies_when_quorlock_is_killed() {
    let servers = servers(1);
    let scratch = Scratch::new("pdeathsig");
    let line = format!("echo $$ > {}; exec sleep 30", scratch.text("pid"));
    let running = start(&mut run(&servers, &["r", "-c", &line]));
    let command = scratch.pid("pid");
    assert!(is_running(command));
    running.signal(Signal::KILL);
    eventually("the command to be killed", || !is_running(command));
    assert_eq!(ended_by(running.output().status), Some(9));
}

/// Killing a job must kill everything that the command started, as it would without quorlock.
#[test]
fn killing_the_process_group_kills_the_command_and_its_children() {
    let servers = servers(1);
    let scratch = Scratch::new("killpg");
    let line = format!("sleep 100 & echo $! > {}; wait", scratch.text("inner"));
    let mut command = run(&servers, &["r", "-c", &line]);
    let running = start(std::os::unix::process::CommandExt::process_group(&mut command, 0));
    let inner = scratch.pid("inner");
    kill_process_group(Pid::from_child(running.child.as_ref().unwrap()), Signal::KILL).unwrap();
    eventually("its child to be killed", || !is_running(inner));
    assert_ended_by(&running.output(), Signal::KILL);
}

/// Some supervisors ignore `SIGCHLD`. Children inherit that, and then cannot wait for their own
/// children.
#[test]
#[cfg(target_os = "linux")]
fn exit_is_detected_when_sigchld_was_ignored() {
    let servers = servers(1);
    let mut command = Command::new("env");
    command.args(["--ignore-signal=CHLD", env!("CARGO_BIN_EXE_quorlock"), "run", "r"]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(["-c", "sleep 0.1; exit 3"]);
    assert_code(&start(&mut command).output(), 3);
    assert_eq!(keys(&servers), 0);
}

/// At every limit, the command either completes under the lock or does not start.
#[test]
#[cfg(target_os = "linux")]
fn process_limit_never_leaves_a_command_without_its_lock() {
    if !rustix::process::getuid().is_root() {
        return println!("skipped: a user without processes can only be had by root");
    }
    let servers = servers(1);
    let scratch = Scratch::new("nproc");
    // The other user needs a copy that it can read.
    let program = scratch.copy(env!("CARGO_BIN_EXE_quorlock"), "quorlock");
    let mut ran = 0;
    for limit in 1..=12 {
        let limits = format!("--nproc={limit}:{limit}");
        let mut command = Command::new("setpriv");
        command.args(["--reuid=47110", "--clear-groups", "prlimit", &limits, &program, "run"]);
        command.env("QUORLOCK_NODES", servers.tcp_urls().join(","));
        // The shell forks nothing here, so only quorlock can hit the limit.
        let output = start(command.args(["-w", "1", "r", "-c", "read a; echo alive"])).output();
        let is_alive = stdout(&output) == "alive\n";
        let code = output.status.code();
        assert!(is_alive == (code == Some(0)), "limit {limit}: {output:?}");
        assert!(is_alive || matches!(code, Some(69 | 71)), "limit {limit}: {output:?}");
        assert_eq!(keys(&servers), 0, "limit {limit}");
        ran += i32::from(is_alive);
    }
    assert!((1..12).contains(&ran), "{ran} of them ran");
}

#[test]
#[cfg(target_os = "linux")]
fn check_and_status_report_a_process_limit() {
    if !rustix::process::getuid().is_root() {
        return println!("skipped: a user without processes can only be had by root");
    }
    let servers = servers(1);
    let scratch = Scratch::new("asking");
    let program = scratch.copy(env!("CARGO_BIN_EXE_quorlock"), "quorlock");
    for args in [&["check"][..], &["status", "--all"]] {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=47111", "--clear-groups", "prlimit", "--nproc=1:1", &program]);
        command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).args(args);
        let refused = output(&mut command);
        assert_code(&refused, 71);
        assert!(stderr(&refused).starts_with("quorlock: cannot start a thread: "), "{refused:?}");
    }
}

/// PID 1 of a container inherits all orphans, and receives only the signals that it handles.
#[test]
#[cfg(target_os = "linux")]
fn pid_1_reaps_orphans_and_handles_sigterm() {
    let mut unshare = Command::new("unshare");
    unshare.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
    if !unshare.arg("true").status().is_ok_and(|status| status.success()) {
        return println!("skipped: process namespaces are for root");
    }
    let servers = servers(1);
    let scratch = Scratch::new("init");
    let start_first = |line: &str| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
        unshare.args([env!("CARGO_BIN_EXE_quorlock"), "run", "r", "-c", line]);
        start(unshare.env("QUORLOCK_NODES", servers.tcp_urls().join(",")))
    };
    // Each orphan is reparented to quorlock.
    let orphans = "for i in 1 2 3; do (sleep 0.1 & echo $! >>pids); done; \
        while kill -0 $(cat pids) 2>/dev/null; do sleep 0.05; done; exit 7";
    let orphans = format!("cd {}; {orphans}", scratch.text(""));
    assert_code(&start_first(&orphans).output(), 7);

    let line = format!("echo ready > {}; exec sleep 100", scratch.text("ready"));
    let holder = start_first(&line);
    scratch.line("ready");
    let waiter = start_first("echo never");
    let first = |running: &Running| {
        let unshare = Pid::as_raw(Some(Pid::from_child(running.child.as_ref().unwrap())));
        let children = fs::read_to_string(format!("/proc/{unshare}/task/{unshare}/children"));
        children.unwrap().trim().parse().ok().and_then(Pid::from_raw)
    };
    for running in [waiter, holder] {
        eventually("it to listen", || first(&running).is_some_and(listens));
        kill_process(first(&running).unwrap(), Signal::TERM).unwrap();
        assert_code(&running.output(), 128 + 15);
    }
    assert_eq!(keys(&servers), 0);
}

/// `/proc` may be missing in a `chroot`.
#[test]
#[cfg(target_os = "linux")]
fn run_works_without_proc() {
    let hidden = "mount -t tmpfs none /proc && exec \"$@\"";
    let without_proc = |args: &[&str]| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", hidden, "sh"]).args(args);
        unshare
    };
    if !without_proc(&["true"]).output().is_ok_and(|output| output.status.success()) {
        return println!("skipped: there is no `unshare`, or no right to hide /proc");
    }
    let servers = servers(1);
    for (line, code) in [("exit 3", 3), ("echo >&2; exec sleep 100", 75)] {
        let mut command =
            without_proc(&[env!("CARGO_BIN_EXE_quorlock"), "run", "-t", "1", "r", "-c", line]);
        let running = start(command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")));
        if code == 75 {
            wait_until_held(&servers);
            servers[0].command(&["DEL", "r"]).unwrap();
        }
        assert_code(&running.output(), code);
    }
    let missing = without_proc(&[env!("CARGO_BIN_EXE_quorlock"), "run", "r", "--", "no-such"])
        .env("QUORLOCK_NODES", servers.tcp_urls().join(","))
        .output();
    assert_code(&missing.unwrap(), 127);
}

#[test]
fn nodes_are_inherited_unless_the_environment_is_cleared() {
    let servers = servers(1);
    let inner = format!("{} run inner -- echo nested", env!("CARGO_BIN_EXE_quorlock"));
    let nested = output(&mut run(&servers, &["r", "-c", &inner]));
    assert_eq!(stdout(&nested), "nested\n");
    let args = ["--clear-env", "r", "-c", "echo ${QUORLOCK_NODES-none} $QUORLOCK_RESOURCE"];
    assert_eq!(stdout(&output(&mut run(&servers, &args))), "none r\n");
}

/// With `-o`, the lock is released without waiting for background processes or killing them.
#[test]
fn background_processes_outlive_the_command() {
    let servers = servers(1);
    let scratch = Scratch::new("background");
    let line = format!("sleep 30 >/dev/null 2>&1 & echo $! > {}", scratch.text("pid"));
    assert_code(&output(&mut run(&servers, &["-o", "r", "-c", &line])), 0);
    assert_eq!(keys(&servers), 0);
    let left = scratch.pid("pid");
    assert!(is_running(left));
    kill_process(left, Signal::KILL).unwrap();
}
