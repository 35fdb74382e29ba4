//! The steps on one server that routines consist of.

use std::{
    fs, slice, thread,
    time::{Duration, Instant},
};

use quorlock::testing::{Answer, Data, Server};
use test_support::{on_all, poll_slowly};

/// Restarts the server gracefully, from a new snapshot or empty. It keeps its cluster membership.
pub(super) fn restart(server: &mut Server, data: Data) {
    stop(server, data);
    server.restart(Data::Keep).expect("the server starts");
}

/// Stops the `servers`, and starts them with their data after `downtime`.
pub(super) fn restart_after(servers: &mut [Server], downtime: Duration) {
    let stopped = Instant::now();
    for server in &mut *servers {
        stop(server, Data::Keep);
    }
    thread::sleep(downtime.saturating_sub(stopped.elapsed()));
    for server in servers {
        server.restart(Data::Keep).expect("the server starts");
    }
}

fn stop(server: &mut Server, data: Data) {
    if data == Data::Keep {
        // With a save point, the server writes a snapshot when it shuts down.
        run(server, &["CONFIG", "SET", "save", "3600 1"]);
    }
    server.terminate().expect("the server stops");
    let snapshot = server.socket_path().with_file_name("dump.rdb");
    match data {
        Data::Keep => assert!(snapshot.exists(), "the server wrote no snapshot"),
        // Replication can leave a snapshot behind.
        Data::Wipe if snapshot.exists() => fs::remove_file(snapshot).expect("a removable file"),
        Data::Wipe => {}
    }
}

/// Pauses writes for longer than a failover takes, as a pod's stop hook does.
pub(super) fn pause_writes(server: &Server) {
    run(server, &["CLIENT", "PAUSE", "10000", "WRITE"]);
}

pub(super) fn restart_as_replica(server: &mut Server, primary: &Server) {
    restart(server, Data::Wipe);
    follow(server, primary);
}

pub(super) fn back_up(server: &Server) {
    await_info(server, "rdb_bgsave_in_progress:0");
    run(server, &["BGSAVE"]);
    await_info(server, "rdb_bgsave_in_progress:0");
}

pub(super) fn flush(server: &Server) {
    run(server, &["FLUSHALL"]);
}

pub(super) fn start_replica(primary: &Server) -> Server {
    run(primary, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let replica = Server::start().expect("the server starts");
    follow(&replica, primary);
    replica
}

/// Waits until the server's `INFO` contains `field`. A failover can close the query's connection.
pub(super) fn await_info(server: &Server, field: &str) {
    poll_slowly(
        field,
        || matches!(server.command(&["INFO"]), Ok(Answer::Text(info)) if info.contains(field)),
    );
}

fn follow(replica: &Server, primary: &Server) {
    run(replica, &["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    await_info(replica, "master_link_status:up");
}

fn run(server: &Server, words: &[&str]) {
    on_all(slice::from_ref(server), words);
}
