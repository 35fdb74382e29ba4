//! The lock covers the processes that the command leaves behind, however it has ended. Each test
//! runs with and without `/proc`.
#![cfg(target_os = "linux")]

use crate::{
    descendants::{received, wait_until_kept, write_worker},
    without_proc::{install, prepare_with_ps, wait_for_scan},
    *,
};

/// Starts `quorlock run OPTIONS r` for `script` without a terminal, and calls `check` once the
/// worker runs.
fn on_both_back_ends(options: &str, script: &str, check: impl Fn(&Servers, &Scratch, Running)) {
    for (wrapper, scratch) in [("", Some(Scratch::new("left"))), ("hidden", prepare_with_ps())] {
        let Some(scratch) = scratch else { continue };
        let servers = servers(1);
        write_worker(&scratch);
        install(&scratch, "job", &format!("ulimit -c 0; echo $$ >command; {script}"));
        let line = format!("exec setsid {wrapper} quorlock run {options} r job");
        println!("{line}: {script}");
        let running = start_telling(&mut shell(&servers, &scratch, &line), &scratch);
        scratch.pid("pid");
        check(&servers, &scratch, running);
    }
}

/// Asserts that the lock lasts exactly as long as the worker, which quorlock names once and does
/// not signal. Returns quorlock's output.
fn assert_worker_keeps_lock(servers: &Servers, scratch: &Scratch, mut running: Running) -> Output {
    wait_until_kept(scratch, &mut running);
    assert_code(&output(&mut run(servers, &["-n", "r", "true"])), 1);
    scratch.end();
    let ended = running.output();
    assert!(!is_running(scratch.pid("pid")));
    assert_eq!(servers[0].get("r").expect("an answer"), None);
    assert_eq!(received(scratch), 0);
    let named = format!("{} \"sh\"", scratch.line("pid"));
    assert_eq!(scratch.told().matches(&named).count(), 1, "{}", scratch.told());
    ended
}

#[test]
fn worker_keeps_the_lock_after_the_command_has_exited() {
    for (script, code) in [("sh worker &", 0), ("set -e; (nohup sh worker >&2 &); false; wait", 1)]
    {
        on_both_back_ends("", script, |servers, scratch, running| {
            assert_code(&assert_worker_keeps_lock(servers, scratch, running), code);
        });
    }
}

#[test]
fn worker_keeps_the_lock_after_the_command_has_crashed() {
    for signal in [Signal::KILL, Signal::ABORT, Signal::ALARM] {
        on_both_back_ends("", "sh worker; true", |servers, scratch, running| {
            kill_process(scratch.pid("command"), signal).unwrap();
            assert_ended_by(&assert_worker_keeps_lock(servers, scratch, running), signal);
        });
    }
}

/// `timeout` moves itself and the worker to another process group.
#[test]
fn worker_in_another_group_keeps_the_lock() {
    on_both_back_ends("", "timeout 300 sh worker; true", |servers, scratch, running| {
        wait_for_scan(scratch);
        kill_process(scratch.pid("command"), Signal::KILL).unwrap();
        assert_worker_keeps_lock(servers, scratch, running);
    });
}

/// No single process lasts from the command's exit to the end of the job.
#[test]
fn chain_of_short_processes_keeps_the_lock() {
    let script = "[ -e pid ] || echo $$ >pid; [ -e end ] || { sleep 0.01; job; } &";
    on_both_back_ends("", script, |servers, scratch, mut running| {
        wait_until_kept(scratch, &mut running);
        assert_eq!(keys(servers), 1);
        scratch.end();
        assert_code(&running.output(), 0);
    });
}

#[test]
fn daemon_does_not_keep_the_lock() {
    let late = "(sleep 0.3; exec setsid sh worker) &";
    for script in ["setsid sh worker &", "setsid sh -c 'sh worker &'", late] {
        on_both_back_ends("", script, |servers, scratch, running| {
            assert_code(&running.output(), 0);
            assert_eq!(keys(servers), 0);
            assert!(is_running(scratch.pid("pid")));
        });
    }
}

#[test]
fn close_releases_the_lock_however_the_command_has_ended() {
    for signal in [Signal::KILL, Signal::TERM] {
        on_both_back_ends("-o", "sh worker; true", |servers, scratch, running| {
            kill_process(scratch.pid("command"), signal).unwrap();
            assert_ended_by(&running.output(), signal);
            assert_eq!((keys(servers), &*scratch.told()), (0, ""));
            assert!(is_running(scratch.pid("pid")));
        });
    }
}

#[test]
fn lost_lock_ends_the_worker() {
    for (options, script) in [("", "sh worker &"), ("-o", "sh worker; true")] {
        let options = format!("{options} --kill-after 0.1");
        on_both_back_ends(&options, script, |servers, scratch, running| {
            servers[0].command(&["DEL", "r"]).unwrap();
            assert_code(&running.output(), 75);
            assert!(!is_running(scratch.pid("pid")));
        });
    }
}

/// The worker would record a `TERM` within its grace period of a second.
#[test]
fn job_gets_no_grace_period_after_its_lock_has_expired() {
    for script in ["exec sh worker", "sh worker &"] {
        on_both_back_ends("-t 4", script, |servers, scratch, running| {
            running.signal(Signal::STOP);
            assert_code(&output(&mut run(servers, &["r", "true"])), 0);
            running.signal(Signal::CONT);
            assert_code(&running.output(), 75);
            assert!(!is_running(scratch.pid("pid")));
            assert_eq!(received(scratch), 0);
        });
    }
}
