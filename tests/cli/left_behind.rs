//! The lock covers the processes that the command leaves behind, however it has ended. Each test
//! runs with and without `/proc`.
#![cfg(target_os = "linux")]

use std::os::unix::process::CommandExt;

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

/// `script` gives the process a terminal, as a pane of a detached tmux does.
#[test]
fn orphan_on_the_terminal_of_a_daemon_does_not_keep_the_lock() {
    if Command::new("script").arg("--version").output().is_err() {
        return println!("skipped: there is no `script` to make a terminal");
    }
    let pane = "(sh worker &); while [ -e worker ]; do sleep 0.05; done";
    let script = format!(
        "setsid -f script -qec '{pane}' /dev/null >/dev/null 2>&1; until [ -s pid ]; do sleep 0.05; done"
    );
    on_both_back_ends("", &script, |servers, scratch, running| {
        assert_code(&running.output(), 0);
        assert_eq!(keys(servers), 0);
        assert!(is_running(scratch.pid("pid")));
    });
}

#[test]
fn job_fails_by_the_signal_that_ends_its_remaining_processes() {
    let options = "--at-least 1h --release-on-failure";
    let plain = "sh -c 'echo $$ >pid; exec sleep 600' &";
    let trapping = "sh -c 'trap \"exit 0\" TERM; echo $$ >pid; while :; do sleep 0.05; done' &";
    let parent = "sh -c 'trap : HUP; echo $$ >pid; sleep 600' &";
    let hup = [plain, parent].map(|script| (script, Signal::HUP));
    for (script, signal) in [(plain, Signal::TERM), (trapping, Signal::TERM)].into_iter().chain(hup)
    {
        on_both_back_ends(options, script, |servers, scratch, mut running| {
            wait_until_kept(scratch, &mut running);
            running.signal(signal);
            assert_ended_by(&running.output(), signal);
            assert_eq!(keys(servers), 0);
        });
    }
}

#[test]
fn signal_that_the_remaining_processes_survive_fails_no_job() {
    on_both_back_ends("", "sh worker &", |_, scratch, mut running| {
        wait_until_kept(scratch, &mut running);
        running.signal(Signal::HUP);
        eventually("the signal", || received(scratch) == 1);
        scratch.end();
        assert_code(&running.output(), 0);
    });
}

/// quorlock kills a `ps` that takes too long, and reaps it like the job's orphans.
#[test]
fn killed_ps_is_no_failed_worker() {
    let Some(scratch) = prepare_with_ps() else { return };
    let servers = servers(1);
    fs::rename(scratch.path("ps"), scratch.path("real-ps")).unwrap();
    install(&scratch, "ps", r#"rm slow && exec sleep 600; exec real-ps "$@""#);
    let line = "exec setsid hidden quorlock run r sh -c 'sh worker &'";
    let mut running = start_telling(&mut shell(&servers, &scratch, line), &scratch);
    wait_until_kept(&scratch, &mut running);
    fs::write(scratch.path("slow"), "").unwrap();
    eventually("the slow scan", || !scratch.path("slow").exists());
    running.signal(Signal::HUP);
    eventually("the signal", || received(&scratch) == 1);
    scratch.end();
    assert_code(&running.output(), 0);
}

#[test]
fn workers_end_with_a_daemon() {
    let options = "--forward-signals command --kill-after 0.3";
    let script = "sh worker & until [ -s pid ]; do sleep 0.05; done; exit 3";
    on_both_back_ends(options, script, |servers, scratch, running| {
        assert_code(&running.output(), 3);
        assert!(!is_running(scratch.pid("pid")));
        assert_eq!((received(scratch), keys(servers)), (1, 0));
    });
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

#[test]
fn job_of_a_stopped_quorlock_ends_before_its_lock() {
    for script in ["exec sh worker", "sh worker &"] {
        on_both_back_ends("-t 4", script, |servers, scratch, running| {
            running.signal(Signal::STOP);
            assert_code(&output(&mut run(servers, &["r", "true"])), 0);
            assert!(!is_running(scratch.pid("pid")));
            running.signal(Signal::CONT);
            assert_code(&running.output(), 75);
            assert_eq!(received(scratch), 0);
            assert!(scratch.told().contains("KILL") || scratch.told().contains("was killed"));
        });
    }
}

#[test]
fn watchdog_ends_a_chain_of_short_processes() {
    for signal in [Signal::STOP, Signal::KILL] {
        let servers = servers(1);
        let scratch = Scratch::new("chain");
        install(&scratch, "job", "echo $$ >>steps; sleep 0.01; [ -e job ] && job &");
        let line = "exec setsid quorlock run -t 4 r job";
        let running = start_telling(&mut shell(&servers, &scratch, line), &scratch);
        let steps = || fs::read_to_string(scratch.path("steps")).map_or(0, |it| it.lines().count());
        eventually("some steps", || steps() > 5);
        running.signal(signal);
        assert_code(&output(&mut run(&servers, &["r", "true"])), 0);
        let before = steps();
        std::thread::sleep(Duration::from_millis(300));
        assert_eq!(steps(), before, "after {signal:?}");
    }
}

/// Only its parent leads to a process without the job's mark, as after `sudo`.
#[test]
fn watchdog_finds_an_unmarked_worker_of_a_script_that_keeps_forking() {
    for signal in [Signal::STOP, Signal::KILL] {
        let servers = servers(1);
        let scratch = Scratch::new("unmarked");
        write_worker(&scratch);
        let job = "bash -c 'ulimit -x 9; exec sh worker' & while [ -e job ]; do sleep 0; done";
        install(&scratch, "job", job);
        let line = "exec setsid quorlock run -t 4 r job";
        let running = start_telling(&mut shell(&servers, &scratch, line), &scratch);
        let worker = scratch.pid("pid");
        running.signal(signal);
        assert_code(&output(&mut run(&servers, &["r", "true"])), 0);
        assert!(!is_running(worker), "after {signal:?}");
    }
}

/// The kernel hangs up a group that becomes orphaned while one of its processes is stopped.
#[test]
fn watchdog_causes_no_signal_for_the_group_of_an_exiting_caller() {
    let servers = servers(1);
    let scratch = Scratch::new("orphaned");
    write_worker(&scratch);
    install(&scratch, "job", "for i in $(seq 100); do sleep 600 & done; echo $! >last; wait");
    let line = "sed -i 's/USR1/CONT/' worker; sh worker & until [ -s pid ]; do sleep 0.05; done; \
        quorlock run r job & until [ -s last ]; do sleep 0.05; done; kill -KILL $!; \
        while read -r _ _ state _ </proc/$(cat last)/stat && [ $state = S -o $state = R ]; do :; done";
    let mut caller = shell(&servers, &scratch, line);
    start_telling(caller.process_group(0), &scratch).output();
    eventually("the job's end", || !is_running(scratch.pid("last")));
    scratch.end();
    eventually("the worker's end", || !is_running(scratch.pid("pid")));
    assert_eq!(received(&scratch), 0);
}

/// Runs a worker under `quorlock run -t 4`, and lets `stop` suspend quorlock. Asserts that the worker
/// is dead when the next job gets the lock.
fn assert_killed_in_time(stop: impl Fn(&Servers, &Running)) {
    let servers = servers(1);
    let scratch = Scratch::new("late");
    write_worker(&scratch);
    let line = "exec setsid quorlock run -t 4 r sh -c 'sh worker &'";
    let running = start_telling(&mut shell(&servers, &scratch, line), &scratch);
    let worker = scratch.pid("pid");
    stop(&servers, &running);
    while keys(&servers) > 0 {
        std::thread::sleep(Duration::from_millis(5));
    }
    let has_outlived = is_running(worker);
    running.signal(Signal::CONT);
    assert_code(&running.output(), 75);
    assert!(!has_outlived);
}

#[test]
fn timer_that_reads_its_deadline_late_kills_in_time() {
    assert_killed_in_time(|servers, running| {
        let children = format!("/proc/{0}/task/{0}/children", running.child.as_ref().unwrap().id());
        let is_timer = |pid: &&str| {
            fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.ends_with(b"__sweep\0"))
        };
        let find_timer = || {
            let children = fs::read_to_string(&children).unwrap();
            Pid::from_raw(children.split_whitespace().find(is_timer)?.parse().unwrap())
        };
        eventually("the timer", || find_timer().is_some());
        let timer = find_timer().unwrap();
        kill_process(timer, Signal::STOP).unwrap();
        wait_until_extended(servers, 2);
        running.signal(Signal::STOP);
        std::thread::sleep(Duration::from_secs(1));
        kill_process(timer, Signal::CONT).unwrap();
    });
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_timer_kills_in_time_among_many_processes() {
    // Each `cat` exits when the pipe closes.
    let (input, open) = std::io::pipe().unwrap();
    let spawn = |_| Command::new("cat").stdin(input.try_clone().unwrap()).spawn().unwrap();
    let others: Vec<_> = (0..2000).map(spawn).collect();
    assert_killed_in_time(|_, running| running.signal(Signal::STOP));
    drop(open);
    others.into_iter().for_each(|mut other| _ = other.wait());
}

/// A scan occupies the thread that follows the job.
#[test]
fn slow_scan_does_not_get_a_healthy_job_killed() {
    let Some(scratch) = prepare_with_ps() else { return };
    fs::rename(scratch.path("ps"), scratch.path("real-ps")).unwrap();
    install(&scratch, "ps", r#"sleep 0.9; exec real-ps "$@""#);
    let line = "exec setsid hidden quorlock run -t 0.8 r sleep 3";
    assert_code(&output(&mut shell(&servers(1), &scratch, line)), 0);
}

#[test]
fn job_survives_a_short_stop_of_quorlock_and_any_with_on_lost_ignore() {
    for options in ["-t 6", "-t 0.5 --on-lost ignore"] {
        on_both_back_ends(options, "exec sh worker", |_, scratch, running| {
            running.signal(Signal::STOP);
            std::thread::sleep(Duration::from_secs(1));
            running.signal(Signal::CONT);
            assert!(is_running(scratch.pid("pid")));
            scratch.end();
            assert_code(&running.output(), 0);
        });
    }
}
