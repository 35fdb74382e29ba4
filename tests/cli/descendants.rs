//! The command's descendants after a signal: which of them receive it, and how long they keep the
//! lock.

use std::os::unix::process::CommandExt;

use crate::*;

/// Writes the script `worker`, which records its PID and its parent's. It appends a line to `got`
/// for each `TERM`, `HUP` or `USR1`, and succeeds once the test ends it or removes `scratch`.
pub(crate) fn write_worker(scratch: &Scratch) {
    let script = "exec >/dev/null 2>&1; trap 'echo >>got' TERM HUP USR1; \
        echo $PPID >parent; echo $$ >pid; \
        while [ -e worker ] && ! [ -e end ]; do sleep 0.05; done; exit 0";
    fs::write(scratch.path("worker"), script).expect("a file");
}

/// A job whose shell dies of a signal at once, while its worker continues.
pub(crate) const JOB: &str = "sh worker; true";

/// Starts `quorlock run` with `args` in a process group of its own, and waits for the worker.
fn start_job(servers: &Servers, args: &[&str]) -> (Scratch, Running) {
    let scratch = Scratch::new("descendants");
    write_worker(&scratch);
    let mut command = run(servers, args);
    let running = start_telling(command.current_dir(scratch.path("")).process_group(0), &scratch);
    scratch.pid("pid");
    (scratch, running)
}

/// Waits until quorlock reports that it waits for descendants. Fails if it exits instead.
#[track_caller]
pub(crate) fn wait_until_kept(scratch: &Scratch, running: &mut Running) {
    let child = running.child.as_mut().expect("it was not waited for");
    eventually("the wait for descendants", || {
        assert_eq!(child.try_wait().expect("a status"), None, "{}", scratch.told());
        scratch.told().contains("keeping the lock")
    });
}

/// Returns the number of signals that the worker has received.
pub(crate) fn received(scratch: &Scratch) -> usize {
    fs::read_to_string(scratch.path("got")).unwrap_or_default().len()
}

#[test]
fn lock_is_kept_until_the_descendants_of_a_signalled_command_exit() {
    let servers = servers(1);
    let trapping = "trap 'exit 0' HUP; sh worker & wait";
    let jobs = [
        (&["a", "-c", JOB][..], Signal::TERM, "quorlock"),
        (&["b", "-c", JOB], Signal::USR1, "quorlock"),
        (&["c", "-c", JOB], Signal::TERM, "group"),
        (&["d", "-c", JOB], Signal::TERM, "command"),
        (&["e", "-c", trapping], Signal::HUP, "quorlock"),
        #[cfg(target_os = "linux")]
        (&["f", "setsid", "sh", "-c", JOB], Signal::TERM, "quorlock"),
    ];
    let started = jobs.map(|(args, signal, target)| {
        let (scratch, running) = start_job(&servers, args);
        let quorlock = Pid::from_child(running.child.as_ref().unwrap());
        match target {
            "group" => kill_process_group(quorlock, signal).unwrap(),
            "command" => kill_process(scratch.pid("parent"), signal).unwrap(),
            _ => running.signal(signal),
        }
        (scratch, running, args[0], signal)
    });
    for (scratch, mut running, resource, signal) in started {
        wait_until_kept(&scratch, &mut running);
        assert!(servers[0].get(resource).unwrap().is_some(), "{resource}");
        scratch.end();
        match resource {
            "e" => assert_code(&running.output(), 0),
            _ => assert_ended_by(&running.output(), signal),
        }
        assert!(!is_running(scratch.pid("pid")), "{resource}");
    }
    assert_eq!(keys(&servers), 0);
}

#[test]
fn later_signals_reach_the_remaining_descendants() {
    let servers = servers(1);
    let (scratch, mut running) = start_job(&servers, &["r", "-c", JOB]);
    kill_process(scratch.pid("parent"), Signal::TERM).unwrap();
    wait_until_kept(&scratch, &mut running);
    assert_eq!(received(&scratch), 0);
    running.signal(Signal::TERM);
    eventually("the signal", || received(&scratch) == 1);
    assert_eq!(keys(&servers), 1);
    // The worker does not handle this one.
    running.signal(Signal::USR2);
    assert_ended_by(&running.output(), Signal::TERM);
    assert_eq!(keys(&servers), 0);
}

#[test]
fn on_lost_applies_to_the_wait_for_descendants() {
    let servers = servers(1);
    let jobs = ["kill", "ignore"].map(|on_lost| {
        let args = ["-t", "3", "--kill-after", "0.1", "--on-lost", on_lost, on_lost, "-c", JOB];
        let (scratch, running) = start_job(&servers, &args);
        running.signal(Signal::TERM);
        (scratch, running, on_lost)
    });
    for (scratch, mut running, on_lost) in jobs {
        wait_until_kept(&scratch, &mut running);
        servers[0].command(&["DEL", on_lost]).unwrap();
        if on_lost == "kill" {
            assert_code(&running.output(), 75);
        } else {
            scratch.wait_until_told("--on-lost ignore");
            // The lost lock keeps others out for as long as it can.
            eventually("the restored key", || servers[0].get(on_lost).unwrap().is_some());
            std::thread::sleep(Duration::from_millis(300));
            wait_until_kept(&scratch, &mut running);
            assert!(is_running(scratch.pid("pid")));
            scratch.end();
            assert_ended_by(&running.output(), Signal::TERM);
        }
        assert!(!is_running(scratch.pid("pid")));
    }
}

#[test]
fn hold_limits_apply_to_the_wait_for_descendants() {
    let servers = servers(1);
    let args = ["--max-hold", "2", "--at-least", "1h", "--kill-after", "0.1", "r", "-c", JOB];
    let (scratch, running) = start_job(&servers, &args);
    running.signal(Signal::TERM);
    assert_code(&running.output(), 75);
    assert!(!is_running(scratch.pid("pid")));
    assert!(test_support::pttl(&servers[0], "r") > 3_000_000);
    assert_eq!(keys(&servers), 2, "the lock and its hold record");
}

#[test]
fn signals_for_a_daemon_spare_its_workers_but_a_lost_lock_does_not() {
    let servers = servers(1);
    let daemon = "trap 'echo >HUP' HUP; trap 'echo >USR1' USR1; trap 'echo >TERM' TERM; \
        sh worker & while [ -e worker ]; do wait; done";
    let args =
        ["--forward-signals", "command", "-t", "3", "--kill-after", "0.1", "r", "-c", daemon];
    let (scratch, running) = start_job(&servers, &args);
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::TERM, "TERM")] {
        running.signal(signal);
        scratch.line(name);
    }
    wait_until_extended(&servers, 1);
    assert_eq!(received(&scratch), 0);
    servers[0].command(&["DEL", "r"]).unwrap();
    assert_code(&running.output(), 75);
    assert!(!is_running(scratch.pid("pid")) && !is_running(scratch.pid("parent")));
}
