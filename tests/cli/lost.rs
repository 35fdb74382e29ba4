//! Behaviour of `quorlock run` when the lock is lost while the command runs.

use crate::*;

/// Returns a shell line that creates the file `ready`, and the file `term` on `SIGTERM`.
fn obedient(scratch: &Scratch) -> String {
    format!(
        "trap 'echo term > {}; exit 0' TERM; echo ready > {}; while :; do sleep 0.05; done",
        scratch.text("term"),
        scratch.text("ready")
    )
}

#[test]
fn lost_lock_terminates_the_command() {
    let mut servers = servers(3);
    let scratch = Scratch::new("obedient");
    let args = ["-t", "3", "r", "-c", &obedient(&scratch)];
    let running = start(&mut run_giving(&servers, "100ms", &args));
    scratch.line("ready");
    servers[0].pause().unwrap();
    servers[1].kill().unwrap();
    let output = running.output();
    assert_code(&output, 75);
    assert_eq!(scratch.line("term"), "term");
    assert!(stderr(&output).contains("cannot extend the lock, which expires in "));
    assert!(stderr(&output).contains("terminating the command, because the lock cannot be "));
    servers[0].resume().unwrap();
}

#[test]
fn repair_keeps_the_lock_across_a_rolling_restart() {
    let mut servers = servers(3);
    let scratch = Scratch::new("repair");
    let args = ["--repair", "-t", "3", "r", "-c", &scratch.until_end()];
    let running = start(&mut run(&servers, &args));
    wait_until_held(&servers);
    for i in 0..3 {
        if i > 0 {
            // A repaired node counts towards the quorum once its quarantine has ended.
            eventually("the quarantine to end", || uptime(&servers[i - 1]) > 4);
        }
        wait_until_extended(&servers, 1);
        servers[i].restart(Data::Wipe).unwrap();
        eventually("the key to be back", || servers[i].get("r").unwrap().is_some());
    }
    scratch.end();
    assert_code(&running.output(), 0);
    assert_eq!(keys(&servers), 0);
}

/// Open connections stay authenticated, but new ones are rejected.
#[test]
fn loss_after_a_password_change_reports_the_login_error() {
    let servers = servers(3);
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let ask = |servers: &[Server], words: &[&str]| {
        for server in servers {
            assert!(!matches!(server.command(words), Ok(Answer::Error(_)) | Err(_)), "{words:?}");
        }
    };
    ask(&servers, &["ACL", "SETUSER", "q", "on", ">old", "~*", "+@all"]);
    let mut command = quorlock(&["run", "-t", "3", "r", "-c", "sleep 600"]);
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",").replace("//", "//q:old@"));
    let running = start(&mut command);
    wait_until_held(&servers);
    ask(&servers, &["ACL", "SETUSER", "q", "resetpass", ">new"]);
    wait_until_extended(&servers, 3);
    ask(&servers[..2], &["CLIENT", "KILL", "USER", "q"]);
    let output = running.output();
    assert_code(&output, 75);
    let said = stderr(&output).matches(": wrong user or password (WRONGPASS)").count();
    assert_eq!(said, 2, "{output:?}");
}

#[test]
fn command_that_ignores_sigterm_is_killed() {
    let mut servers = servers(3);
    let scratch = Scratch::new("stubborn");
    let line =
        format!("trap '' TERM; echo $$ > {}; while :; do sleep 0.05; done", scratch.text("pid"));
    let mut command = run(&servers, &["-t", "3", "--kill-after", "0.4", "r", "-c", &line]);
    let running = start(&mut command);
    let command = scratch.pid("pid");
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    assert_code(&running.output(), 75);
    assert!(!is_running(command));
}

/// The keys expire on the servers, and the next holder starts immediately.
///
/// Covers fault P11.
#[cfg(target_os = "linux")]
#[test]
fn command_is_dead_before_the_next_holder_starts() {
    let servers = servers(3);
    if features::lacks(&servers[0], features::ACL) {
        return;
    }
    let rights = |rights: &[&str]| {
        for server in servers.iter() {
            let answer = server.command(&[&["ACL", "SETUSER", "a"], rights].concat()).unwrap();
            assert_eq!(answer, Answer::Text("OK".into()));
        }
    };
    rights(&["on", "nopass", "~*", "&*", "+@all"]);
    let urls = servers.tcp_urls().join(",").replace("redis://", "redis://a:a@");
    let scratch = Scratch::new("overlap");
    let holds = [("a", "1"), ("b", "60")];
    let holders = holds.map(|(resource, kill_after)| {
        let pid = scratch.text(resource);
        let line = format!("trap '' TERM; echo $$ > {pid}; while :; do sleep 0.05; done");
        let args = ["-t", "6", "--kill-after", kill_after, resource, "-c", &line];
        start(run(&servers, &args).env("QUORLOCK_NODES", &urls))
    });
    let pids = holds.map(|(resource, _)| scratch.pid(resource));
    // From now on every extension fails.
    rights(&["-eval", "-evalsha", "-pexpire"]);
    let next = holds.map(|(resource, _)| {
        // A zombie counts as dead.
        let pid = scratch.line(resource);
        let line = format!("! grep -q 'State:.[^Z]' /proc/{pid}/status");
        start(&mut run(&servers, &[resource, "-c", &line]))
    });
    for next in next {
        assert_code(&next.output(), 0);
    }
    assert!(!pids.iter().any(|&pid| is_running(pid)));
    for holder in holders {
        let output = holder.output();
        assert_code(&output, 75);
        assert!(stderr(&output).contains("terminating the command, because the lock cannot be "));
    }
}

/// In `run … 2>&1 | less`, messages may block on the reader, but terminating the command must not.
#[test]
fn full_stderr_pipe_does_not_delay_termination() {
    let servers = servers(1);
    let scratch = Scratch::new("unread");
    // More than the pipe capacity.
    let line = format!("echo >{}; exec head -c 1000000 /dev/zero >&2", scratch.text("ready"));
    let mut running = start(&mut run(&servers, &["-t", "1", "r", "-c", &line]));
    scratch.line("ready");
    servers[0].command(&["DEL", "r"]).unwrap();
    let child = running.child.as_mut().unwrap();
    eventually("it to end", || child.try_wait().unwrap().is_some());
    assert_code(&running.output(), 75);
}

/// A signal, such as the `CHLD` for the terminated command, interrupts the test for a full pipe.
#[test]
fn signal_does_not_make_quorlock_write_to_a_full_pipe() {
    let servers = servers(1);
    let scratch = Scratch::new("unread");
    let line = format!(
        "trap '' TERM; head -c 1000000 /dev/zero >&2 & echo >{}; \
         while kill -s CHLD $PPID; do sleep 0.01; done",
        scratch.text("ready")
    );
    let args = ["-t", "3", "--kill-after", "0.1", "r", "-c", &line];
    let mut running = start(&mut run(&servers, &args));
    scratch.line("ready");
    servers[0].command(&["DEL", "r"]).unwrap();
    let child = running.child.as_mut().unwrap();
    eventually("it to end", || child.try_wait().unwrap().is_some());
    assert_code(&running.output(), 75);
}

/// Children that predate quorlock must survive. In `run … > >(tee log)`, the shell starts `tee` and
/// then executes quorlock.
#[test]
#[cfg(target_os = "linux")]
fn only_descendants_in_the_session_are_terminated() {
    let servers = servers(1);
    let scratch = Scratch::new("others");
    let file = |name| scratch.text(name);
    // Start an orphan, a process in its own group and a process in its own session.
    let command = format!(
        "(sleep 100 & echo $! >{}); timeout 100 sh -c 'echo $$ >{}; exec sleep 100' & \
         setsid sh -c 'echo $$ >{}; exec sleep 100' & wait",
        file("orphan"),
        file("group"),
        file("left")
    );
    let line = format!("sleep 100 & echo $! >{}; exec \"$@\"", file("before"));
    let mut shell = Command::new("sh");
    shell.args(["-c", &line, "sh", env!("CARGO_BIN_EXE_quorlock"), "run", "r", "-c", &command]);
    // Surviving processes must not keep the test's pipes open.
    shell.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).stdin(Stdio::null());
    let mut quorlock = shell.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let [orphan, group, left, before] =
        ["orphan", "group", "left", "before"].map(|name| scratch.pid(name));
    servers[0].command(&["DEL", "r"]).unwrap();
    assert_eq!(quorlock.wait().unwrap().code(), Some(75));
    assert!(!is_running(orphan) && !is_running(group));
    for pid in [left, before] {
        assert!(is_running(pid));
        kill_process(pid, Signal::KILL).unwrap();
    }
}

/// As with `sudo`, the command switches to a user that quorlock may not signal.
#[test]
#[cfg(target_os = "linux")]
fn command_that_cannot_be_signalled_is_reported_immediately() {
    if !rustix::process::getuid().is_root() {
        return println!("skipped: a program that becomes root can only be made by root");
    }
    let servers = servers(1);
    let scratch = Scratch::new("set-uid");
    let program = scratch.copy(env!("CARGO_BIN_EXE_quorlock"), "quorlock");
    let become_root = scratch.copy("/usr/bin/setpriv", "setpriv");
    fs::set_permissions(&become_root, std::os::unix::fs::PermissionsExt::from_mode(0o4755))
        .unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--reuid=47111", "--clear-groups", &program, "run", "-t", "1", "r", "--"]);
    let line =
        format!("echo ready >{0}; while [ -e {0} ]; do sleep 0.05; done", scratch.text("ready"));
    command.args([&become_root, "--reuid=0", "sh", "-c", &line]);
    let errors = fs::File::create(scratch.path("errors")).unwrap();
    command.env("QUORLOCK_NODES", servers.tcp_urls().join(",")).stderr(errors);
    let mut quorlock = command.spawn().unwrap();
    let said = |text: &str| {
        eventually(text, || fs::read_to_string(scratch.path("errors")).unwrap().contains(text));
    };
    said("the command runs as another user, so quorlock cannot signal or terminate it");
    scratch.line("ready");
    servers[0].command(&["DEL", "r"]).unwrap();
    said("; terminating the command");
    // The command waits for this removal, and quorlock waits for the command.
    fs::remove_file(scratch.path("ready")).unwrap();
    assert_eq!(quorlock.wait().unwrap().code(), Some(75));
}

/// A shell exits on `SIGTERM` while its children may not. Neither may outlive the lock.
#[test]
fn children_of_the_command_are_killed_too() {
    let mut servers = servers(3);
    let scratch = Scratch::new("children");
    let line = format!(
        "sh -c 'trap \"\" TERM; echo $$ > {}; while :; do sleep 0.05; done'; true",
        scratch.text("inner")
    );
    let mut command = run(&servers, &["-t", "3", "--kill-after", "0.4", "r", "-c", &line]);
    let running = start(&mut command);
    let inner = scratch.pid("inner");
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    assert_code(&running.output(), 75);
    assert!(!is_running(inner));
}

/// A child that is cleaning up is not killed when its parent exits.
#[test]
#[cfg(target_os = "linux")]
fn grace_period_covers_the_children_of_the_command() {
    let mut servers = servers(3);
    let scratch = Scratch::new("grace");
    let line = format!(
        "sh -c 'trap \"sleep 0.4; echo clean > {}; exit\" TERM; echo ready > {}; \
         while :; do sleep 0.05; done'; true",
        scratch.text("clean"),
        scratch.text("ready")
    );
    let running = start(&mut run(&servers, &["-t", "6", "--kill-after", "600", "r", "-c", &line]));
    scratch.line("ready");
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    // quorlock exits long before the grace period ends.
    assert_code(&running.output(), 75);
    assert_eq!(scratch.line("clean"), "clean");
}

#[test]
fn on_lost_ignore_lets_the_command_finish() {
    let mut servers = servers(3);
    let scratch = Scratch::new("ignored");
    let line = format!("{}; echo done; exit 4", scratch.until_end());
    let args = ["-t", "3", "--on-lost", "ignore", "r", "-c", &line];
    let running = start_telling(&mut run(&servers, &args), &scratch);
    wait_until_held(&servers);
    servers[0].kill().unwrap();
    servers[1].kill().unwrap();
    let words = "the command keeps running";
    scratch.wait_until_told(words);
    scratch.end();
    let output = running.output();
    assert_code(&output, 4);
    assert_eq!(stdout(&output), "done\n");
    assert_eq!(scratch.told().matches(words).count(), 1, "{}", scratch.told());
}

/// A quorum reports the keys as missing, which ends the lock regardless of its validity.
#[test]
fn deleted_keys_count_as_a_lost_lock() {
    let servers = servers(3);
    let scratch = Scratch::new("deleted");
    let running = start(&mut run(&servers, &["-t", "6", "r", "-c", &obedient(&scratch)]));
    scratch.line("ready");
    for server in servers.iter() {
        server.command(&["DEL", "r"]).unwrap();
    }
    let output = running.output();
    assert_code(&output, 75);
    assert!(stderr(&output).contains("the lock's key is gone"), "{output:?}");
}

/// The loss is detected only after the command has exited, so its work may not have been exclusive.
#[test]
fn loss_detected_at_release_is_reported() {
    let servers = servers(3);
    for (on_lost, expected) in [("kill", 75), ("ignore", 6)] {
        let scratch = Scratch::new(on_lost);
        let line = format!("{}; exit 6", scratch.until_end());
        // No extension is due and no node notifies, so only the release can detect the loss.
        let args = ["-t", "1h", "--on-lost", on_lost, "r", "-c", &line];
        let running = start(run(&servers, &args).env("QUORLOCK_TRACKING", "false"));
        wait_until_held(&servers);
        for server in servers.iter() {
            server.command(&["DEL", "r"]).unwrap();
        }
        scratch.end();
        let output = running.output();
        assert_code(&output, expected);
        assert!(stderr(&output).contains("the lock was lost while the command ran"), "{output:?}");
    }
}

/// Another client may hold the lock already, so a longer `--kill-after` is capped.
#[test]
fn grace_period_after_a_loss_is_at_most_a_quarter_of_the_ttl() {
    let servers = servers(1);
    let scratch = Scratch::new("capped");
    let line = format!("trap '' TERM; echo > {}; while :; do sleep 0.05; done", scratch.text("on"));
    let running = start(&mut run(&servers, &["-t", "2", "--kill-after", "5h", "r", "-c", &line]));
    scratch.line("on");
    servers[0].command(&["FLUSHALL"]).unwrap();
    let output = running.output();
    assert_code(&output, 75);
    assert!(stderr(&output).contains("the lock's key is gone"), "{output:?}");
}

/// An outage that ends before the grace period must start only produces messages.
#[test]
fn lock_survives_a_short_outage() {
    let servers = servers(3);
    let scratch = Scratch::new("survived");
    let line = format!("{}; exit 8", scratch.until_end());
    let args = ["-t", "9", "--kill-after", "0.1", "r", "-c", &line];
    let running = start_telling(&mut run_giving(&servers, "100ms", &args), &scratch);
    wait_until_held(&servers);
    servers[0].pause().unwrap();
    servers[1].pause().unwrap();
    scratch.wait_until_told("cannot extend the lock");
    servers[0].resume().unwrap();
    servers[1].resume().unwrap();
    scratch.wait_until_told("extending the lock works again");
    scratch.end();
    assert_code(&running.output(), 8);
}

#[test]
fn a_lock_is_extended_for_as_long_as_the_command_runs() {
    assert_lock_outlasts_its_ttl("kill");
}

/// With `kill`, the last attempts before `TERM` would keep the lock even without keep-alive.
#[test]
fn keep_alive_extends_a_lock_whose_loss_is_ignored() {
    assert_lock_outlasts_its_ttl("ignore");
}

fn assert_lock_outlasts_its_ttl(on_lost: &str) {
    let servers = servers(3);
    let scratch = Scratch::new(&format!("extended-{on_lost}"));
    let args = ["-t", "3", "--on-lost", on_lost, "r", "-c", &scratch.until_end()];
    let running = start(&mut run(&servers, &args));
    wait_until_held(&servers);
    let held = servers[0].get("r").expect("an answer");
    // Extensions are a third of the TTL apart, so the lock would have expired without them.
    wait_until_extended(&servers, 4);
    assert!(servers.iter().all(|server| server.get("r").expect("an answer") == held), "{held:?}");
    scratch.end();
    let output = running.output();
    assert_code(&output, 0);
    assert!(output.stderr.is_empty(), "{output:?}");
}

/// A stopped process cannot extend its lock. It must detect the expiry as soon as it resumes.
#[test]
fn lock_that_expires_while_stopped_is_lost() {
    let servers = servers(3);
    let scratch = Scratch::new("stopped");
    let running = start(&mut run(&servers, &["-t", "2", "r", "-c", &obedient(&scratch)]));
    scratch.line("ready");
    running.signal(Signal::STOP);
    eventually("the keys to expire", || keys(&servers) == 0);
    running.signal(Signal::CONT);
    let output = running.output();
    assert_code(&output, 75);
    assert!(!scratch.path("term").exists());
    assert!(stderr(&output).contains("the TTL ran out"), "{output:?}");
}

/// On resume, the extension is overdue but not yet attempted. The test uses many holders, because
/// the result depends on thread scheduling.
#[test]
fn lock_still_valid_after_a_stop_is_kept() {
    let servers = servers(3);
    let scratch = Scratch::new("continued");
    let resources: Vec<_> = (0..8).map(|i| format!("r{i}")).collect();
    let holder = |resource: &String| {
        start(&mut run(&servers, &["-t", "8", resource, "-c", &scratch.until_end()]))
    };
    let holders: Vec<_> = resources.iter().map(holder).collect();
    eventually("all locks", || keys(&servers) == servers.len() * holders.len());
    for holder in &holders {
        holder.signal(Signal::STOP);
    }
    // quorlock would normally terminate the command with 2.8 seconds left.
    let left = |resource: &String| match servers[0].command(&["PTTL", resource]).unwrap() {
        Answer::Integer(left) => left,
        answer => panic!("PTTL: {answer:?}"),
    };
    eventually("little validity", || resources.iter().map(left).max() < Some(2_500));
    for holder in &holders {
        holder.signal(Signal::CONT);
    }
    eventually("extensions", || resources.iter().map(left).min() > Some(2_500));
    scratch.end();
    for holder in holders {
        let output = holder.output();
        assert_code(&output, 0);
        assert!(output.stderr.is_empty(), "{output:?}");
    }
}
