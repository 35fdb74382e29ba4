//! The work that quorlock does for a large job that starts no more processes.
#![cfg(target_os = "linux")]

use std::io::Write;

use crate::{
    switched_user::{SU, prepare},
    *,
};

const WORKERS: usize = 300;

/// Starts the idle workers, and then runs each line of its input.
const POOL: &str = r#"mkfifo work; exec 3<>work
    for _ in $(seq $1); do cat work 3>&- >/dev/null 2>&1 & done
    echo >ready; while read -r line; do eval "$line"; done"#;

/// Starts a job with [`WORKERS`] processes. `wrapper` precedes quorlock's command line.
fn start_pool(servers: &Servers, scratch: &Scratch, wrapper: &str, switch: &str) -> Running {
    fs::write(scratch.path("pool"), POOL).expect("a file");
    let line = format!("exec {wrapper} quorlock run -t 1h r {switch} 'sh pool {WORKERS}'");
    let running = start(shell(servers, scratch, &line).stdin(Stdio::piped()));
    scratch.line("ready");
    running
}

/// Returns the number of `read` calls of the main thread of `pid`, and the times that it has slept.
fn counts(pid: &str) -> [usize; 2] {
    [("io", "syscr:"), ("status", "voluntary_ctxt_switches:")].map(|(file, field)| {
        let text = fs::read_to_string(format!("/proc/{pid}/task/{pid}/{file}")).expect("a thread");
        let count = text.lines().find_map(|line| line.strip_prefix(field)).expect("a field");
        count.trim().parse().expect("a count")
    })
}

#[test]
fn idle_workers_are_not_read_again() {
    // A PID namespace hides the processes that other tests start.
    let wrapper = "unshare --pid --mount-proc --kill-child";
    let servers = servers(1);
    let probe = Scratch::new("idle-probe");
    if !output(&mut shell(&servers, &probe, &format!("{wrapper} true"))).status.success() {
        return println!("skipped: no right to create a PID namespace");
    }
    if !Path::new("/proc/self/io").exists() || !Path::new("/proc/sys/kernel/ns_last_pid").exists() {
        return println!("skipped: this kernel reveals no I/O counts, or not its last PID");
    }
    for switch in ["sh -c", SU] {
        let scratch = Scratch::new("idle");
        if switch == SU && !prepare(&scratch) {
            return;
        }
        let running = start_pool(&servers, &scratch, wrapper, switch);
        let unshare = running.child.as_ref().unwrap().id();
        let pid = fs::read_to_string(format!("/proc/{unshare}/task/{unshare}/children")).unwrap();
        // The supervisor sleeps between scans, so three sleeps span two whole scans.
        let reads_of_two_scans = || {
            let [reads, sleeps] = counts(pid.trim());
            eventually("two scans", || counts(pid.trim())[1] >= sleeps + 3);
            counts(pid.trim())[0] - reads
        };
        // The first scans can still read the workers, because they outnumber the known processes.
        let is_quiet = (0..4).any(|_| reads_of_two_scans() < WORKERS / 3);
        assert!(is_quiet, "{switch}: {} reads", reads_of_two_scans());
        assert_code(&running.output(), 0);
    }
}

/// Only quorlock's record of the session leads the watchdog to the worker, because `su` dies too.
#[test]
fn late_session_of_a_large_job_dies_with_quorlock() {
    let servers = servers(1);
    let scratch = Scratch::new("idle-su");
    if !prepare(&scratch) {
        return;
    }
    let mut running = start_pool(&servers, &scratch, "setsid", "sh -c");
    let child = running.child.as_mut().unwrap();
    let quorlock = Pid::from_child(child);
    writeln!(child.stdin.as_mut().unwrap(), "{SU} 'sh worker; true'").unwrap();
    let worker = scratch.pid("pid");
    let sleeps = || counts(&quorlock.as_raw_nonzero().to_string())[1];
    let before = sleeps();
    eventually("two scans", || sleeps() >= before + 3);
    kill_process_group(quorlock, Signal::KILL).unwrap();
    eventually("the end of the worker", || !is_running(worker));
}
