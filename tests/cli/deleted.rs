//! `run` and `hold` notice the deletion of their lock without an extension, and keep others out
//! until the job has stopped.

use quorlock::internal::{flush_marker, hash_slot::slot_of};
use test_support::{
    cluster::Cluster,
    secs,
    stalls::{assert_order, repeat_if_stalled},
};

use crate::*;

const KINDS: [&str; 4] = ["r", "--shared r", "--permits 2 r", "-r q -r r"];

/// Starts `quorlock` with `args` and a TTL that rules out an extension. Calls `delete` after each
/// server tracks the lock, and expects the exit code for a lost lock.
fn check(servers: &Servers, args: &str, delete: fn(&Servers)) {
    if features::lacks(&servers[0], features::TRACKING) {
        return;
    }
    test_support::on_all(servers, &["FLUSHALL"]);
    let mut command = quorlock_on(servers, &args.split(' ').collect::<Vec<_>>());
    command.env("QUORLOCK_TTL", "10m").env("QUORLOCK_TTL_MAX", "10m");
    let mut running = start(command.stdin(Stdio::piped()));
    test_support::all_have(servers, "r");
    eventually("the watch", || servers.iter().all(tracks_keys));
    delete(servers);
    let child = running.child.as_mut().expect("a process");
    eventually(args, || child.try_wait().expect("a status").is_some());
    assert_code(&running.output(), 75);
}

pub(crate) fn tracks_keys(server: &Server) -> bool {
    test_support::tracked_names(server) > 0
}

fn check_all(nodes: usize, delete: fn(&Servers)) {
    let servers = servers(nodes);
    for kind in KINDS {
        check(&servers, &format!("run {kind} -- sleep 600"), delete);
    }
    check(&servers, "hold r", delete);
}

#[test]
fn flush_of_a_quorum_ends_the_holder() {
    check_all(3, |servers| test_support::on_all(&servers[1..], &["FLUSHDB"]));
}

#[test]
fn eviction_ends_the_holder() {
    check_all(1, |servers| {
        let set = |name, value| test_support::on_all(servers, &["CONFIG", "SET", name, value]);
        set("maxmemory-policy", "allkeys-random");
        set("maxmemory", "1");
        eventually("the eviction", || keys(servers) == 0);
        set("maxmemory", "0");
    });
}

#[test]
fn forced_release_ends_the_holder() {
    check_all(3, |servers| {
        let released = output(&mut quorlock_on(servers, &["release", "--force", "--yes", "r"]));
        assert_code(&released, 0);
        assert!(stderr(&released).contains("keeps others out for up to 5s"), "{released:?}");
    });
}

#[test]
fn waiting_job_starts_after_a_flushed_holder_has_stopped() {
    check_waiting_job(|servers| test_support::on_all(servers, &["FLUSHALL"]));
}

#[test]
fn waiting_job_starts_after_a_holder_that_was_forced_out_has_stopped() {
    check_waiting_job(|servers| {
        assert_code(&output(&mut quorlock_on(servers, &["release", "--force", "--yes", "r"])), 0);
    });
}

/// Without tracking, the pause lasts for over a second.
#[test]
fn wait_that_ends_in_the_pause_after_a_flush_reports_the_conflict() {
    let servers = servers(1);
    if features::lacks(&servers[0], features::SUBCOMMAND_RULES) {
        return;
    }
    servers[0].command(&["ACL", "SETUSER", "default", "-client|tracking"]).unwrap();
    let _first = start(&mut run(&servers, &["--on-lost", "ignore", "r", "sleep", "600"]));
    test_support::all_have(&servers, "r");
    let second = start(&mut run(&servers, &["-E", "7", "-w", "1", "r", "true"]));
    eventually("it waits", || servers.iter().all(is_queued));
    test_support::on_all(&servers, &["FLUSHALL"]);
    assert_code(&second.output(), 7);
}

/// The waiter gives the holder only a moment to write its key back, which a stall can use up.
fn check_waiting_job(delete: fn(&Servers)) {
    for nodes in [1, 3] {
        repeat_if_stalled(|| {
            let servers = servers(nodes);
            if features::lacks(&servers[0], features::TRACKING) {
                return;
            }
            let scratch = Scratch::new("flush");
            let first = start(&mut run(&servers, &["r", "-c", &scratch.slow_to_stop(secs(1))]));
            assert_eq!(scratch.line("log"), "first");
            eventually("the watch", || servers.iter().all(tracks_keys));
            let job = format!("echo second >> {}", scratch.text("log"));
            let second = start(&mut run(&servers, &["r", "-c", &job]));
            eventually("it waits", || servers.iter().all(is_queued));
            delete(&servers);
            assert_code(&second.output(), 0);
            assert_code(&first.output(), 75);
            let log = scratch.line("log");
            assert_order(log == "first\nstopped\nsecond", log);
        });
    }
}

/// The master's marker has a new name after the migration, so no earlier reading shows the flush.
#[test]
fn stopped_holder_without_tracking_notices_a_flush_across_a_migration() {
    let cluster = Cluster::patient(&Server::builder(), 3);
    let master = (cluster.owner(slot_of(flush_marker::NAME)) + 1) % 3;
    let name = cluster.name_at(master);
    let run = |args: &[&str]| {
        let mut command = quorlock(args);
        command.env("QUORLOCK_NODES", test_support::eager_url(cluster.url()));
        command.env("QUORLOCK_TRACKING", "false").env("QUORLOCK_TTL", "10m");
        command
    };
    let scratch = Scratch::new("migrated");
    let job = format!("echo >{}; exec sleep 30", scratch.text("on"));
    let running = start(&mut run(&["run", &name, "-c", &job]));
    scratch.line("on");
    running.signal(Signal::STOP);
    cluster.move_slots(&[cluster.marker_slot(master)], (master + 1) % 3);
    cluster.servers[master].command(&["FLUSHALL"]).unwrap();
    // Another client creates the marker, which is no longer young when the holder finds it.
    assert_code(&output(&mut run(&["run", &format!("{{{name}}}other"), "true"])), 0);
    std::thread::sleep(secs(3));
    running.signal(Signal::CONT);
    let ended = running.output();
    assert_code(&ended, 75);
    assert!(stderr(&ended).contains("terminating the command"), "{ended:?}");
}
