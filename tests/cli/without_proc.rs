//! `quorlock run` on a system without `/proc`, such as macOS. A mount namespace hides it.
#![cfg(target_os = "linux")]

use std::{io::Write, os::unix::fs::PermissionsExt};

use crate::{
    descendants::{JOB, received, wait_until_kept, write_worker},
    *,
};

/// Returns a directory with the worker script and the program `hidden`, which runs its arguments
/// without `/proc`. Returns `None` if this user cannot hide `/proc`.
fn prepare() -> Option<Scratch> {
    let scratch = Scratch::new("no-proc");
    write_worker(&scratch);
    let hide = r#"mount -t tmpfs none /proc && exec "$@""#;
    install(&scratch, "hidden", &format!(r#"exec unshare -rm sh -c '{hide}' sh "$@""#));
    let probe = Command::new(scratch.path("hidden")).arg("true").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        println!("skipped: there is no `unshare`, or no right to hide /proc");
        return None;
    }
    Some(scratch)
}

/// Like [`prepare`], but `ps` works without `/proc`, as it does on macOS and the BSDs.
pub(crate) fn prepare_with_ps() -> Option<Scratch> {
    if !Path::new("/bin/ps").exists() {
        println!("skipped: there is no `ps`");
        return None;
    }
    let scratch = prepare()?;
    install(
        &scratch,
        "ps",
        r#"echo >>"${0%/*}/listings"; exec unshare -m sh -c 'umount -n /proc; exec /bin/ps "$@"' sh "$@""#,
    );
    Some(scratch)
}

/// Waits until quorlock has seen the job's current processes.
pub(crate) fn wait_for_scan(scratch: &Scratch) {
    if scratch.path("ps").exists() {
        let scans = || fs::read(scratch.path("listings")).unwrap_or_default().len();
        let before = scans();
        eventually("a whole scan", || scans() >= before + 2);
    } else {
        // The scans of `/proc` leave no trace, and are at most a second apart.
        std::thread::sleep(Duration::from_millis(1500));
    }
}

pub(crate) fn install(scratch: &Scratch, name: &str, script: &str) {
    let source = scratch.text("source");
    fs::write(&source, format!("#!/bin/sh\n{script}\n")).expect("a file");
    let program = scratch.copy(&source, name);
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).expect("permissions");
}

/// Starts `quorlock run` without a terminal, as cron does, and waits for the worker.
fn start_job(servers: &Servers, scratch: &Scratch, args: &str) -> Running {
    let line = format!("exec setsid hidden quorlock run {args}");
    let running = start_telling(&mut shell(servers, scratch, &line), scratch);
    scratch.pid("pid");
    running
}

#[test]
fn demo_stops_its_servers() {
    let Some(scratch) = prepare() else { return };
    let mut hidden = Command::new(scratch.path("hidden"));
    hidden.args([env!("CARGO_BIN_EXE_quorlock"), "demo", "--nodes", "3"]);
    assert_code(&hidden.output().unwrap(), 0);
}

#[test]
fn lost_lock_ends_descendants_and_orphans() {
    let Some(scratch) = prepare() else { return };
    let servers = servers(1);
    let job = format!("(sleep 100 >/dev/null & echo $! >orphan); {JOB}");
    let running = start_job(&servers, &scratch, &format!("-t 3 --kill-after 0.1 r -c '{job}'"));
    servers[0].command(&["DEL", "r"]).unwrap();
    assert_code(&running.output(), 75);
    assert!(!is_running(scratch.pid("pid")) && !is_running(scratch.pid("orphan")));
}

#[test]
fn signal_reaches_descendants_once_and_they_keep_the_lock() {
    let servers = servers(1);

    let jobs = [
        (prepare(), format!("a -c '{JOB}'")),
        (prepare_with_ps(), format!("b -c '{JOB}'")),
        (prepare_with_ps(), format!("c setsid sh -c '{JOB}'")),
    ];
    let started = jobs.map(|(scratch, args)| {
        let scratch = scratch?;
        let running = start_job(&servers, &scratch, &args);
        running.signal(Signal::TERM);
        Some((scratch, running, args))
    });
    for (scratch, mut running, args) in started.into_iter().flatten() {
        wait_until_kept(&scratch, &mut running);
        eventually("the signal", || received(&scratch) > 0);
        assert!(servers[0].get(&args[..1]).unwrap().is_some(), "{args}");
        scratch.end();
        assert_ended_by(&running.output(), Signal::TERM);
        assert_eq!(received(&scratch), 1, "{args}");
    }
    assert_eq!(keys(&servers), 0);
}

/// `timeout` moves itself and the worker to a process group that only `ps` reveals.
#[test]
fn lost_lock_ends_descendants_in_other_process_groups() {
    let Some(scratch) = prepare_with_ps() else { return };
    let servers = servers(1);
    let running = start_job(&servers, &scratch, &format!("-t 3 r -c 'timeout 100 {JOB}'"));
    servers[0].command(&["DEL", "r"]).unwrap();
    assert_code(&running.output(), 75);
    assert!(!is_running(scratch.pid("pid")));
}

#[test]
fn job_dies_with_quorlock_but_outlives_an_exit_with_close() {
    let Some(scratch) = prepare() else { return };
    let servers = servers(1);
    let finished = start_job(&servers, &scratch, "-o a -c 'sh worker &'");
    assert_code(&finished.output(), 0);
    let background = scratch.pid("pid");
    fs::remove_file(scratch.path("pid")).unwrap();

    let running = start_job(&servers, &scratch, &format!("b -c '{JOB}'"));
    running.signal(Signal::KILL);
    eventually("the worker to be killed", || !is_running(scratch.pid("pid")));
    assert!(is_running(background));
}

#[test]
fn job_on_a_terminal_can_read_it_and_ends_with_the_lock() {
    let Some(scratch) = prepare_with_ps() else { return };
    lose_lock_on_a_terminal(&scratch);
}

/// On a busy machine, every periodic scan can time out.
#[test]
fn slow_ps_leaves_no_descendant_behind() {
    let Some(scratch) = prepare_with_ps() else { return };
    fs::rename(scratch.path("ps"), scratch.path("quick-ps")).unwrap();
    install(&scratch, "ps", r#"sleep 1.1; exec quick-ps "$@""#);
    lose_lock_on_a_terminal(&scratch);
}

#[test]
fn job_is_not_resumed_if_the_lock_expires_during_a_slow_scan() {
    let Some(scratch) = prepare_with_ps() else { return };
    fs::rename(scratch.path("ps"), scratch.path("quick-ps")).unwrap();
    install(&scratch, "ps", r#"sleep 3; exec quick-ps "$@""#);
    install(&scratch, "job", "trap ': >resumed' CONT TERM; echo >ready; sleep 100 & wait");
    let servers = servers(1);
    let running = start(&mut shell(&servers, &scratch, "exec hidden quorlock run -t 3 r job"));
    scratch.line("ready");
    servers[0].pause().unwrap();
    assert_eq!(running.output().status.code(), Some(75));
    assert!(!scratch.path("resumed").exists());
}

fn lose_lock_on_a_terminal(scratch: &Scratch) {
    if Command::new("script").arg("--version").output().is_err() {
        return println!("skipped: there is no `script` to make a terminal");
    }
    let servers = servers(1);
    let run = format!("hidden quorlock run -t 3 --kill-after 0.1 r -c 'read line; {JOB}'");
    install(scratch, "session", &format!("{run}; echo $? >code"));
    let mut script = shell(&servers, scratch, "exec script -qec session /dev/null");
    let mut running = start(script.stdin(Stdio::piped()));
    let input = running.child.as_mut().and_then(|child| child.stdin.as_mut()).expect("a pipe");
    input.write_all(b"go\n").expect("a reader");
    let worker = scratch.pid("pid");
    servers[0].command(&["DEL", "r"]).expect("a reply");
    assert_eq!(scratch.line("code"), "75");
    assert!(!is_running(worker));
}

/// Pending signals are delivered in numeric order, so `HUP` and `INT` would act before `TERM`.
#[test]
fn ignored_signals_stay_ignored() {
    let Some(scratch) = prepare() else { return };
    let servers = servers(1);
    let line = "trap '' INT; exec nohup hidden quorlock run r -c 'echo >ready; exec sleep 100'";
    let running = start(&mut shell(&servers, &scratch, line));
    scratch.line("ready");
    for signal in [Signal::HUP, Signal::INT, Signal::TERM] {
        running.signal(signal);
    }
    assert_ended_by(&running.output(), Signal::TERM);
    assert_eq!(keys(&servers), 0);
}
