//! What a new connection sends to a server that has the scripts, or lacks them.

use quorlock::{
    Fencing, LocalLocker,
    internal::script::Script,
    testing::{Answer, Servers},
};
use test_support::{
    await_marker, cluster::Cluster, eventually, handshake_passes, info, ms, proxy::Proxy, secs,
    unhurried,
};

#[test]
fn new_connection_sends_little_to_a_warm_server() {
    let servers = Servers::start(1).unwrap();
    let first = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
    let passes = usize::try_from(handshake_passes(&servers[0])).unwrap();
    for kind in 0..KINDS {
        lock(&first, kind).release().unwrap();
        assert_eq!(first.flush(secs(5)), 0);
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let locker = unhurried().node(proxy.url()).connect_local().unwrap();
        lock(&locker, kind).release().unwrap();
        let bytes = proxy.sent().concat().len();
        assert!(bytes <= 4096 * passes, "{bytes} bytes for kind {kind}");
    }
}

#[test]
fn script_without_keys_has_no_effect() {
    let servers = Servers::start(1).unwrap();
    for script in Script::ALL {
        let source = format!("local redis = nil {}", script.source());
        let answer = servers[0].command(&["EVAL", &source, "0"]).unwrap();
        assert_eq!(answer, Answer::Integer(1), "{script:?}");
    }
}

#[test]
fn release_before_an_exit_runs_on_a_cold_server() {
    let servers = Servers::start(1).unwrap();
    for kind in 0..KINDS {
        servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
        let locker = unhurried().nodes(servers.tcp_urls()).linger(secs(0)).connect_local().unwrap();
        let guard = lock(&locker, kind);
        servers[0].pause().unwrap();
        drop((guard, locker));
        servers[0].resume().unwrap();
        eventually("the lock is free", || servers[0].get("r").unwrap().is_none());
    }
}

/// The process is gone when the server replies `NOSCRIPT`.
#[test]
fn release_before_an_exit_runs_on_a_server_that_has_lost_its_scripts() {
    let servers = Servers::start(1).unwrap();
    for kind in 0..KINDS {
        let locker = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
        lock(&locker, kind).release().unwrap();
        let guard = lock(&locker, kind);
        await_marker(|name| locker.is_locked(name));
        servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
        servers[0].pause().unwrap();
        drop((guard, locker));
        servers[0].resume().unwrap();
        eventually("the lock is free", || servers[0].get("r").unwrap().is_none());
    }
}

/// The reply to the earlier command resets the closed connection, and the server then stops reading
/// at its next reply.
#[test]
fn release_behind_an_unanswered_command_runs_on_a_cold_server() {
    let servers = Servers::start(1).unwrap();
    for kind in 0..KINDS {
        servers[0].command(&["SCRIPT", "FLUSH"]).unwrap();
        let locker = unhurried().nodes(servers.tcp_urls()).connect_local().unwrap();
        let guard = lock(&locker, kind);
        await_marker(|name| locker.is_locked(name));
        servers[0].pause().unwrap();
        locker.lock("other").timeout(ms(20)).acquire().unwrap_err();
        drop((guard, locker));
        servers[0].resume().unwrap();
        eventually("the lock is free", || servers[0].get("r").unwrap().is_none());
    }
}

#[test]
fn cluster_master_that_returns_cold_gets_a_script_with_its_first_call() {
    let cluster = Cluster::start(3, &[]);
    let (master, name) = (&cluster.servers[1], cluster.name_at(1));
    let locker = unhurried().node(cluster.url()).connect().unwrap();
    let acquire = || locker.lock(&name).timeout(secs(10)).acquire().unwrap();
    acquire().release().unwrap();
    assert_eq!(locker.flush(secs(5)), 0);
    master.command(&["SCRIPT", "FLUSH"]).unwrap();
    master.command(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
    let guard = acquire();
    master.command(&["CONFIG", "RESETSTAT"]).unwrap();
    guard.release().unwrap();
    assert!(!info(master, "errorstats").contains("NOSCRIPT"));
}

const KINDS: usize = 5;

fn lock(locker: &LocalLocker, kind: usize) -> quorlock::LocalGuard {
    let request = match kind {
        0 => locker.lock("r"),
        1 => locker.lock("r").fencing(Fencing::Confirmed),
        2 => locker.lock("r").shared(),
        3 => locker.lock_all(["r", "s"]),
        _ => locker.semaphore("r", 2),
    };
    request.ttl(secs(600)).try_acquire().unwrap()
}
