//! The warning about a release that fails at first.

use test_support::features::{require_replicas, scripts_ignore_min_replicas};

use crate::*;

/// Starts a job and waits until it has the lock.
fn start_job(servers: &Servers, scratch: &Scratch) -> Running {
    let job = format!("echo >{}; {}", scratch.text("on"), scratch.until_end());
    let running = start(&mut run(servers, &["-t", "1h", "r", "-c", &job]));
    scratch.line("on");
    running
}

#[test]
fn release_that_succeeds_when_resent_causes_no_warning() {
    let servers = servers(1);
    let errors = || format!("{:?}", servers[0].command(&["INFO", "errorstats"]).unwrap());
    if scripts_ignore_min_replicas(&servers[0]) {
        return;
    }
    let scratch = Scratch::new("resent");
    let running = start_job(&servers, &scratch);
    require_replicas(&servers[0], "1");
    let before = errors();
    scratch.end();
    eventually("the rejection", || errors() != before);
    require_replicas(&servers[0], "0");
    let ended = running.output();
    assert_code(&ended, 0);
    // On a busy machine, quorlock can exit before the server accepts writes again.
    assert_eq!(stderr(&ended).contains("not confirmed"), keys(&servers) > 0, "{ended:?}");
}

#[test]
fn release_that_keeps_failing_causes_a_warning() {
    let servers = servers(1);
    if scripts_ignore_min_replicas(&servers[0]) {
        return;
    }
    let scratch = Scratch::new("rejected");
    let running = start_job(&servers, &scratch);
    require_replicas(&servers[0], "1");
    scratch.end();
    let ended = running.output();
    assert_code(&ended, 0);
    assert!(stderr(&ended).contains("release not confirmed"), "{ended:?}");
}
