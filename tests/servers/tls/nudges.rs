//! A paused server finds an acquire, its nudges and its release on a connection that has closed.

use std::slice;

use quorlock::{KeepAlive, LocalLocker, testing::Server};
use test_support::{authority::Authority, calls, eager, eventually, info, ms, reset_calls, secs};

use super::{deployment::Deployment, tunnel::Tunnel};

/// Returns a locker that has acquired and released `pairs` locks.
fn used(url: &str, pairs: usize) -> LocalLocker {
    let builder = eager().node(url).ttl(secs(600)).node_timeout(secs(1));
    let locker = builder.connect_timeout(secs(3)).connect_local().unwrap();
    for _ in 0..pairs {
        locker.lock("warm-up").acquire().unwrap().release().unwrap();
    }
    locker
}

fn pause_and_try(server: &Server, locker: &LocalLocker) {
    reset_calls(slice::from_ref(server));
    server.pause().unwrap();
    locker.lock("r").try_acquire().unwrap_err();
}

/// Drops `locker` after a failed try, and checks that the key is free once the server has resumed.
/// Returns the number of nudges that the server has run.
fn leave_while_paused(server: &Server, locker: LocalLocker) -> u64 {
    pause_and_try(server, &locker);
    drop(locker);
    server.resume().unwrap();
    eventually("the connection ends", || info(server, "clients").contains("connected_clients:1\r"));
    assert_eq!(calls(server, "set"), 1);
    assert_eq!(server.get("r").unwrap(), None);
    calls(server, "time")
}

#[test]
fn release_follows_nudges_directly_and_through_a_proxy() {
    let authority = Authority::new();
    let server = Server::start().unwrap();
    let Some(tunnel) = Tunnel::start(&authority, slice::from_ref(&server)) else { return };
    for url in [&server.tcp_url(), &tunnel.urls[0]] {
        // On a busy machine, the warm-up can spend the budget.
        eventually("the acquire is nudged", || leave_while_paused(&server, used(url, 30)) > 0);
    }
}

#[test]
fn short_lived_client_of_a_tls_server_sends_no_nudge() {
    let authority = Authority::new();
    let servers = authority.servers(1);
    let locker = used(&authority.trusted(&servers[0].tcp_url()), 1);
    assert_eq!(leave_while_paused(&servers[0], locker), 0);
}

#[test]
fn running_client_of_a_tls_server_releases_on_its_next_connection() {
    let authority = Authority::new();
    let servers = authority.servers(1);
    let locker = used(&authority.trusted(&servers[0].tcp_url()), 30);
    pause_and_try(&servers[0], &locker);
    // This outlasts the connection.
    assert_eq!(locker.flush(secs(3)), 1);
    servers[0].resume().unwrap();
    eventually("the release is confirmed", || locker.flush(ms(100)) == 0);
    assert_eq!(calls(&servers[0], "set"), 1);
    assert_eq!(servers[0].get("r").unwrap(), None);
}

/// The server reads only two writes of a client that has left, so a nudge would displace the release.
#[test]
fn lock_that_ends_behind_a_stalled_keep_alive_is_released() {
    for node in [Deployment::plain(), Deployment::cluster(1)] {
        let server = &node.servers[0];
        let builder = eager().node(node.url()).ttl(secs(600)).node_timeout(secs(30));
        let locker = builder.connect_timeout(secs(60)).connect().unwrap();
        // These earn nudges.
        for _ in 0..100 {
            locker.lock("warm-up").acquire().unwrap().release().unwrap();
        }
        let keep_alive = KeepAlive::default().every(secs(1));
        let guard = locker.lock("r").keep_alive(keep_alive).acquire().unwrap();
        guard.watch_deletion();
        eventually("the lock is watched", || calls(server, "getrange") > 0);
        reset_calls(slice::from_ref(server));
        // The read that follows an extension would be a third write if the pause came before it.
        eventually("the lock is extended and read again", || {
            let extensions = calls(server, "pexpire");
            extensions > 0 && calls(server, "getrange") >= extensions
        });
        reset_calls(slice::from_ref(server));
        server.pause().unwrap();
        std::thread::sleep(ms(1300));
        drop(guard);
        locker.close(ms(100)).unwrap_err();
        server.resume().unwrap();
        eventually("the client is gone", || {
            info(server, "clients").contains("connected_clients:1\r")
        });
        assert_eq!(calls(server, "pexpire"), 1);
        assert_eq!(server.get("r").unwrap(), None);
    }
}
