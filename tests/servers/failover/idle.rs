//! Releases over connections that a middlebox dropped silently while they were idle.

use std::thread;

use quorlock::{
    Builder, Locker,
    testing::{Proxy, Server, proxy::Plan},
};
use test_support::{cluster::Cluster, eager, eventually, ms, secs};

use crate::failover::fleet::{sentinel, service_url};

/// A node whose master is reached through a proxy.
struct Node {
    url: String,
    proxy: Proxy,
    /// The master, then its sentinel if it has one.
    servers: Vec<Server>,
}

impl Node {
    fn plain() -> Self {
        let server = Server::start().unwrap();
        let proxy = Proxy::start(server.tcp_url()).unwrap();
        Self { url: proxy.url(), proxy, servers: vec![server] }
    }

    fn sentinel() -> Self {
        let mut node = Self::plain();
        let sentinel = sentinel(Server::builder()).start().unwrap();
        let port = node.proxy.port().to_string();
        sentinel.command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
        node.url = service_url(&[sentinel.port()]);
        node.servers.push(sentinel);
        node
    }

    fn cluster() -> Self {
        let servers = Cluster::start(1, &[]).servers;
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let port = proxy.port().to_string();
        servers[0].command(&["CONFIG", "SET", "cluster-announce-port", &port]).unwrap();
        Self { url: format!("redis+cluster://127.0.0.1:{port}"), proxy, servers }
    }

    /// Returns a builder with which a silent connection does not time out during a test.
    fn builder(&self) -> Builder {
        let builder = eager().node(&self.url).ttl(secs(600)).timeout(secs(60));
        builder.connect_timeout(secs(60)).node_timeout(secs(1)).linger(secs(4))
    }

    fn drop_idle_connections(&self) {
        eventually("the lock is held", || self.is_held());
        // A connection is idle after a second without input, and a lock's watch starts after 0.1 s.
        thread::sleep(ms(1500));
        self.proxy.set_live(Plan::silent());
        self.proxy.set(Plan::default());
    }

    fn is_held(&self) -> bool {
        KEYS.iter().any(|key| self.servers[0].get(key).unwrap().is_some())
    }
}

const KEYS: [&str; 5] = ["r", "shared", "permit", "{set}a", "{set}b"];

/// Runs `scenario` on each node type and asserts that it leaves no lock behind.
fn assert_released(scenario: impl Fn(&Node) + Sync) {
    thread::scope(|scope| {
        for start in [Node::plain, Node::sentinel, Node::cluster] {
            let scenario = &scenario;
            scope.spawn(move || {
                let node = start();
                scenario(&node);
                assert!(!node.is_held(), "{}", node.url);
            });
        }
    });
}

/// Takes a lock of each kind and drops the guards after the connection is gone.
fn locker_with_pending_releases(node: &Node) -> Locker {
    let locker = node.builder().connect().unwrap();
    let guards = [
        locker.lock("r").acquire().unwrap(),
        locker.lock("shared").shared().acquire().unwrap(),
        locker.semaphore("permit", 2).acquire().unwrap(),
        locker.lock_all(["{set}a", "{set}b"]).acquire().unwrap(),
    ];
    node.drop_idle_connections();
    drop(guards);
    locker
}

#[test]
fn flush_keeps_a_connection_with_an_unanswered_acquire() {
    assert_released(|node| {
        let locker = node.builder().connect().unwrap();
        locker.lock("r").acquire().unwrap().release().unwrap();
        thread::sleep(ms(1100));
        node.servers[0].pause().unwrap();
        locker.lock("r").try_acquire().unwrap_err();
        locker.flush(secs(3));
        let was_connected = locker.stats().unwrap().nodes[0].ready;
        node.servers[0].resume().unwrap();
        assert!(was_connected, "{}", node.url);
        locker.close(secs(60)).unwrap();
    });
}

#[test]
fn close_reconnects() {
    assert_released(|node| locker_with_pending_releases(node).close(secs(4)).unwrap());
}

#[test]
fn dropping_a_locker_reconnects() {
    assert_released(|node| drop(locker_with_pending_releases(node)));
}

#[test]
fn flushing_or_dropping_a_local_locker_reconnects() {
    assert_released(|node| {
        let locker = node.builder().connect_local().unwrap();
        let queue_release = || {
            let _guard = locker.lock("r").acquire().unwrap();
            node.drop_idle_connections();
        };
        queue_release();
        assert_eq!(locker.flush(secs(4)), 0);
        queue_release();
    });
}

/// The slow acquire draws a nudge, whose reply stays unread until the locker runs again.
#[test]
fn unread_reply_does_not_hide_that_a_connection_was_idle() {
    for is_flushed in [true, false] {
        assert_released(|node| {
            let locker = node.builder().connect_local().unwrap();
            locker.lock("r").acquire().unwrap().release().unwrap();
            node.proxy.set_live(Plan::delay(ms(50)));
            let guard = locker.lock("r").acquire().unwrap();
            node.drop_idle_connections();
            drop(guard);
            if is_flushed {
                assert_eq!(locker.flush(secs(4)), 0, "{}", node.url);
            }
        });
    }
}

#[cfg(feature = "cli")]
#[test]
fn run_and_hold_reconnect() {
    use std::process::{Command, Stdio};

    assert_released(|node| {
        // Both end when their standard input is closed.
        for args in [&["run", "r", "cat"][..], &["hold", "r"]] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_quorlock"));
            command.args(args).stdin(Stdio::piped()).stdout(Stdio::null());
            command.envs([
                ("QUORLOCK_NODES", &*node.url),
                ("QUORLOCK_RESTART_GUARD", "after-change"),
                ("QUORLOCK_TTL", "10m"),
                ("QUORLOCK_CONNECT_TIMEOUT", "1m"),
                ("QUORLOCK_NODE_TIMEOUT", "1s"),
            ]);
            let mut child = command.spawn().unwrap();
            node.drop_idle_connections();
            assert!(child.wait().unwrap().success());
            assert!(!node.is_held(), "{args:?} {}", node.url);
        }
    });
}
