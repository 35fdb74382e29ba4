//! The outcome of a release that fails at first.

use std::{
    io::{Read, Write},
    sync::{Arc, atomic::AtomicBool},
};

use test_support::{
    eager_url,
    fake::{self, Act, Fake},
    features::{require_replicas, scripts_ignore_min_replicas},
    proxy::{Accept, Plan, Proxy},
};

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

/// quorlock replaces the silent connection before it exits, and never reads the `NOSCRIPT`.
#[test]
fn release_runs_on_a_hung_server_that_has_lost_its_scripts() {
    let servers = servers(1);
    let scratch = Scratch::new("hung");
    let job = format!("echo >{}; {}", scratch.text("on"), scratch.until_end());
    let mut command = run_giving(&servers, "0.2s", &["-t", "1h", "r", "-c", &job]);
    let running = start(command.env("QUORLOCK_CONNECT_TIMEOUT", "1s"));
    scratch.line("on");
    // The marker follows the scripts that quorlock loads.
    let markers = || servers[0].command(&["KEYS", "quorlock:flush:*"]).unwrap();
    eventually("the flush marker", || markers() != Answer::Array(Vec::new()));
    servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
    servers[0].pause().unwrap();
    scratch.end();
    assert_code(&running.output(), 0);
    servers[0].resume().unwrap();
    eventually("the lock is free", || servers[0].get("r").unwrap().is_none());
}

/// The subcommands that release their lock at the end of their input.
const HOLDERS: [&[&str]; 3] =
    [&["run", "r", "cat"], &["run", "--at-least", "1h", "r", "cat"], &["hold", "r"]];

/// Starts one of the [`HOLDERS`], and waits until it has the lock. It neither extends nor watches
/// the lock, so only its release can reveal a loss.
fn start_holder(args: &[&str], url: &str, node_timeout: &str) -> Running {
    let mut command = quorlock(args);
    command.env("QUORLOCK_NODES", url).env("QUORLOCK_NODE_TIMEOUT", node_timeout);
    command.env("QUORLOCK_CONNECT_TIMEOUT", "10s").env("QUORLOCK_TTL", "1h");
    let mut running = start(command.env("QUORLOCK_TRACKING", "false").stdin(Stdio::piped()));
    let child = running.child.as_mut().expect("it was not waited for");
    // `cat` prints this line, and `hold` prints its handle.
    writeln!(child.stdin.as_mut().expect("a pipe")).expect("a reader");
    child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("a line");
    running
}

/// Runs a holder whose connection dies unnoticed, and answers its commands with `act`. `meanwhile`
/// runs before the release. New connections work.
fn release_on_dead_connection(
    args: &[&str],
    node_timeout: &str,
    act: fn(&fake::Command) -> Act,
    meanwhile: fn(&mut Server),
) -> Output {
    let mut server = Server::start().expect("a server starts");
    let is_dead = Arc::new(AtomicBool::new(false));
    let shared = Arc::clone(&is_dead);
    let fake = Fake::start(server.tcp_url(), move |command| {
        if command[0] == b"HELLO" || command[0] == b"INFO" {
            shared.store(false, Ordering::SeqCst);
        }
        if shared.load(Ordering::SeqCst) { act(command) } else { Act::Forward }
    });
    let fake = fake.expect("a fake starts");
    let running = start_holder(args, &eager_url(fake.url()), node_timeout);
    is_dead.store(true, Ordering::SeqCst);
    meanwhile(&mut server);
    running.output()
}

/// A host that has rebooted resets its old connections.
#[test]
fn release_that_is_cut_off_by_a_restart_shows_the_loss() {
    for args in HOLDERS {
        let restart = |server: &mut Server| server.restart(Data::Wipe).unwrap();
        assert_code(&release_on_dead_connection(args, "10s", |_| Act::Close, restart), 75);
    }
}

/// The missing key does not show a loss, because the first release may have deleted it.
#[test]
fn release_that_is_cut_off_without_a_restart_causes_no_warning() {
    // Commands for the flush marker and the script cache follow the grant. If one of those were cut
    // off, the holder would reconnect ahead of its release, and rightly report the loss.
    let cut_release = |command: &fake::Command| {
        if command.iter().any(|word| word == b"r") { Act::Close } else { Act::Forward }
    };
    for args in HOLDERS {
        let delete = |server: &mut Server| drop(server.command(&["DEL", "r"]).unwrap());
        let ended = release_on_dead_connection(args, "10s", cut_release, delete);
        assert_code(&ended, 0);
        assert_eq!(stderr(&ended), "", "{args:?}");
    }
}

/// A host that crashes does not close its connections, so the release times out.
#[test]
fn unanswered_release_to_a_restarted_server_causes_a_warning() {
    for args in HOLDERS {
        let restart = |server: &mut Server| {
            // The fake closes the connection if the server dies with a forwarded command unread. The
            // holder would then reconnect, and rightly report the loss.
            std::thread::sleep(Duration::from_millis(1100));
            server.restart(Data::Wipe).unwrap();
        };
        let ended = release_on_dead_connection(args, "0.4s", |_| Act::Ignore, restart);
        assert_code(&ended, 0);
        assert!(stderr(&ended).contains("release not confirmed"), "{args:?}: {ended:?}");
    }
}

#[test]
fn node_that_returns_just_after_the_job_shows_whether_the_lock_was_lost() {
    for (args, is_lost) in HOLDERS.into_iter().flat_map(|args| [(args, true), (args, false)]) {
        let servers = servers(1);
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let mut running = start_holder(args, &proxy.url(), "10s");
        // The first attempt to reconnect shows that quorlock has noticed the outage.
        proxy.set(Plan { accept: Accept::Reset, ..Plan::default() });
        let connections = proxy.connections();
        proxy.cut_all();
        eventually("a new connection", || proxy.connections() > connections);
        if is_lost {
            servers[0].command(&["DEL", "r"]).unwrap();
        }
        let started = Instant::now();
        drop(running.child.as_mut().unwrap().stdin.take());
        std::thread::sleep(Duration::from_millis(50));
        proxy.heal().unwrap();
        let ended = running.output();
        // On a busy machine, the wait for the node can end first.
        let is_late = started.elapsed() >= Duration::from_millis(500);
        let has_warned = stderr(&ended).contains("release not confirmed");
        assert!(is_late || !has_warned, "{args:?}: {ended:?}");
        assert_code(&ended, if is_lost && !has_warned { 75 } else { 0 });
    }
}

/// Starts a job with a minimum hold on a durable server, and ends it while the server is down.
fn end_job_during_outage(scratch: &Scratch) -> (Servers, Running) {
    let durable = Server::builder().persistent(true).config("appendfsync", "always");
    let mut servers = Servers::start_each(1, durable).expect("a server starts");
    let job = format!("echo >{}; {}", scratch.text("on"), scratch.until_end());
    let mut command = run(&servers, &["-t", "10m", "--at-least", "1h", "r", "-c", &job]);
    let running = start_telling(&mut command, scratch);
    scratch.line("on");
    servers[0].kill().expect("it stops");
    scratch.end();
    std::thread::sleep(Duration::from_secs(3));
    (servers, running)
}

#[test]
fn minimum_hold_is_set_when_the_server_returns() {
    let scratch = Scratch::new("outage");
    let (mut servers, running) = end_job_during_outage(&scratch);
    servers[0].restart(Data::Keep).unwrap();
    assert_code(&running.output(), 0);
    assert!(test_support::pttl(&servers[0], "r") > 3_000_000, "{}", scratch.told());
    assert!(!scratch.told().contains("not confirmed"), "{}", scratch.told());
}

#[test]
fn signal_ends_the_wait_to_set_a_minimum_hold() {
    let scratch = Scratch::new("outage");
    let (_servers, running) = end_job_during_outage(&scratch);
    running.signal(Signal::TERM);
    assert_code(&running.output(), 0);
    assert!(scratch.told().contains("release not confirmed"), "{}", scratch.told());
}

#[test]
fn signal_that_ends_the_job_also_skips_the_wait_to_set_a_minimum_hold() {
    let (mut servers, scratch) = (servers(1), Scratch::new("outage"));
    let job = format!("echo >{}; {}", scratch.text("on"), scratch.until_end());
    let running = start(&mut run(&servers, &["-t", "10m", "--at-least", "1h", "r", "-c", &job]));
    scratch.line("on");
    servers[0].kill().unwrap();
    running.signal(Signal::TERM);
    assert_ended_by(&running.output(), Signal::TERM);
}

#[test]
fn minimum_hold_is_set_when_the_server_accepts_writes_again() {
    let servers = servers(1);
    if scripts_ignore_min_replicas(&servers[0]) {
        return;
    }
    let scratch = Scratch::new("rejected");
    let job = format!("echo >{}; {}", scratch.text("on"), scratch.until_end());
    let running = start(&mut run(&servers, &["-t", "10m", "--at-least", "1h", "r", "-c", &job]));
    scratch.line("on");
    require_replicas(&servers[0], "1");
    scratch.end();
    std::thread::sleep(Duration::from_secs(3));
    require_replicas(&servers[0], "0");
    assert_code(&running.output(), 0);
    assert!(test_support::pttl(&servers[0], "r") > 3_000_000);
}
