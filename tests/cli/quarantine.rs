//! `--no-wait` during a quarantine whose start is unknown, and the advice on TTLs for failovers.

use test_support::{cluster::Cluster, endpoint::Endpoint, secs};

use crate::*;

/// Returns an endpoint whose primary was promoted, and is too old for its uptime to date that.
fn promoted() -> Endpoint {
    let mut endpoint = Endpoint::start();
    endpoint.wait_for_replica();
    endpoint.fail_over();
    std::thread::sleep(secs(5));
    endpoint
}

fn job(endpoint: &Endpoint, flags: &[&str]) -> Command {
    let mut command = quorlock(&["run", "-N", &endpoint.url(), "--restart-guard", "always", "-n"]);
    command.args(["--node-timeout", "1s"]).args(flags).args(["job", "--", "echo", "ran"]);
    command
}

#[test]
fn hosts_wait_silently_for_a_quarantine_that_they_start() {
    let endpoint = promoted();
    let flags = ["-t", "4s", "-E", "0", "--at-least", "1h"];
    let outputs = [(); 3].map(|()| start(&mut job(&endpoint, &flags))).map(Running::output);
    for output in &outputs {
        assert_code(output, 0);
        assert_eq!(stderr(output), "");
    }
    assert_eq!(outputs.iter().map(stdout).collect::<String>(), "ran\n");
}

#[test]
fn later_host_fails_at_once_and_a_signal_ends_the_wait() {
    let (endpoint, scratch) = (promoted(), Scratch::new("arrival"));
    let first = start_telling(&mut job(&endpoint, &["-t", "4m", "-v"]), &scratch);
    scratch.wait_until_told("for the quarantine after a restart or failover");
    std::thread::sleep(secs(6));
    let later = output(&mut job(&endpoint, &["-t", "4m"]));
    assert_code(&later, 69);
    assert!(stderr(&later).contains("; retry with --wait "), "{later:?}");
    first.signal(Signal::TERM);
    assert_ended_by(&first.output(), Signal::TERM);
}

/// The key stands for the try of another host, which waits for the silent node too.
#[test]
fn refusal_by_a_minority_does_not_end_the_wait() {
    let (servers, endpoint, scratch) = (servers(2), promoted(), Scratch::new("minority"));
    std::thread::sleep(secs(6));
    servers[1].pause().unwrap();
    let urls = servers.tcp_urls();
    let flags = ["-N", &urls[0], "-N", &urls[1], "-t", "8s", "--connect-timeout", "60", "-v"];
    let host = start_telling(&mut job(&endpoint, &flags), &scratch);
    scratch.wait_until_told("for the quarantine after a restart or failover");
    servers[0].command(&["SET", "job", "other", "PX", "3000"]).unwrap();
    assert_eq!(stdout(&host.output()), "ran\n", "{}", scratch.told());
}

#[test]
fn quarantine_of_more_than_five_minutes_is_not_awaited() {
    let output = output(&mut job(&promoted(), &["--ttl-max", "6m"]));
    assert_code(&output, 69);
    assert!(stderr(&output).contains("ttl_max, 6m"), "{output:?}");
}

#[test]
fn check_notes_a_ttl_that_is_too_short_for_a_failover() {
    let cluster = Cluster::start(1, &[]);
    let check = |url: &str, ttl| {
        let mut command = quorlock(&["check", "-N", url]);
        let output = output(command.env("QUORLOCK_TTL", ttl).env("QUORLOCK_NODE_TIMEOUT", "1s"));
        (output.status.code(), stdout(&output).contains("remark [short-ttl]"))
    };
    let (code, is_noted) = check(&cluster.url_by(&[0]), "10s");
    assert!(!is_noted);
    assert_eq!(check(&cluster.url_by(&[0]), "9s"), (code, true));
    assert!(!check(&servers(1)[0].tcp_url(), "5s").1);
}

/// An outage can start just before an extension, so only frequent ones leave 9 s for it.
#[test]
fn job_with_the_default_ttl_is_extended_several_times_a_second() {
    let servers = servers(1);
    let scratch = Scratch::new("period");
    let script = format!("until [ -e {} ]; do sleep 0.1; done", scratch.text("end"));
    let job = start(&mut run(&servers, &["r", "-c", &script]));
    // At a third of the TTL, these would take 200 s.
    eventually("40 extensions", || test_support::calls(&servers[0], "pexpire") >= 40);
    fs::write(scratch.path("end"), "").unwrap();
    assert_code(&job.output(), 0);
}

#[test]
fn tolerated_outage_allows_for_the_failover_window() {
    for (ttl, advice) in [("5s", "to survive a failover"), ("7s", "longer than about 1.6s")] {
        let mut cluster = Cluster::start(1, &[]);
        let scratch = Scratch::new("tolerance");
        let mut command = quorlock(&["run", "-N", &cluster.url_by(&[0]), "-t", ttl, "-v"]);
        let job = start_telling(command.args(["job", "sleep", "600"]), &scratch);
        scratch.wait_until_told("locked in");
        cluster.servers[0].kill().expect("the server stops");
        scratch.wait_until_told(advice);
        assert_code(&job.output(), 75);
    }
}
