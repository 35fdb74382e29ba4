//! Test fixtures: three sentinels and the master-replica pairs that they monitor.

use std::{
    path::Path,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use quorlock::testing::{Server, ServerBuilder, Servers};

use crate::{info, ms, on_all, poll_slowly};

/// The silence after which the sentinels fail a master over.
pub const DOWN_AFTER: Duration = ms(500);

/// A Sentinel service with a unique name, one master and one replica.
pub struct Pair {
    pub name: String,
    pub servers: [Server; 2],
}

impl Pair {
    /// Starts the servers, with the first as master, and registers the service with every sentinel.
    fn start(down_after: Duration) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("svc-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let start = || Server::builder().config("repl-diskless-sync-delay", "0").start().unwrap();
        let pair = Self { name, servers: [start(), start()] };
        let [master, replica] = &pair.servers;
        replica.command(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).unwrap();
        poll_slowly("it copies", || info(master, "replication").contains("state=online"));
        for sentinel in sentinels().iter() {
            let port = master.port().to_string();
            sentinel
                .command(&["SENTINEL", "MONITOR", &pair.name, "127.0.0.1", &port, "2"])
                .unwrap();
        }
        pair.configure("failover-timeout", ms(3000));
        pair.configure("down-after-milliseconds", down_after);
        pair
    }

    /// Starts `count` pairs in parallel, because sentinels are slow to discover them.
    pub fn start_some(count: usize) -> Vec<Self> {
        Self::start_some_with(count, DOWN_AFTER)
    }

    /// Starts `count` pairs whose masters count as failed after a silence of `down_after`.
    pub fn start_some_with(count: usize, down_after: Duration) -> Vec<Self> {
        let start = move || Self::start(down_after);
        let begun: Vec<_> = (0..count).map(|_| thread::spawn(start)).collect();
        let pairs: Vec<_> = begun.into_iter().map(|pair| pair.join().unwrap()).collect();
        pairs.iter().for_each(Self::wait_until_known);
        pairs
    }

    /// Changes a setting of this service on every sentinel.
    pub fn configure(&self, setting: &str, value: Duration) {
        let millis = value.as_millis().to_string();
        on_all(sentinels(), &["SENTINEL", "SET", &self.name, setting, &millis]);
    }

    pub fn wait_until_known(&self) {
        let known = format!("name={},status=ok", self.name);
        let all = "slaves=1,sentinels=3";
        let knows = |sentinel: &Server| {
            info(sentinel, "sentinel").lines().any(|it| it.contains(&known) && it.ends_with(all))
        };
        poll_slowly("the sentinels know all", || sentinels().iter().all(knows));
    }

    /// Waits until every sentinel names this server as the master.
    pub fn wait_until_named(&self, server: usize) {
        let entry = format!("name={},status=ok,address={},", self.name, self.address(server));
        let names_it = |sentinel: &Server| info(sentinel, "sentinel").contains(&entry);
        poll_slowly("every sentinel names the master", || sentinels().iter().all(names_it));
    }

    pub fn url(&self) -> String {
        let places: Vec<_> =
            sentinels().iter().map(|it| format!("127.0.0.1:{}", it.port())).collect();
        format!("redis+sentinel://{}/{}", places.join(","), self.name)
    }

    /// Returns the address of a server as it appears in errors.
    pub fn address(&self, place: usize) -> String {
        format!("127.0.0.1:{}", self.servers[place].port())
    }

    /// Starts a manual failover to the replica.
    pub fn switch(&self) {
        let sentinel = &sentinels()[0];
        let begun = || {
            let answer = sentinel.command(&["SENTINEL", "FAILOVER", &self.name]).unwrap();
            format!("{answer:?}").contains("OK")
        };
        poll_slowly("the failover begins", begun);
    }

    /// Returns `true` if the second server is a master. The query can fail, because a promotion
    /// closes all connections.
    pub fn is_switched(&self) -> bool {
        let role = self.servers[1].command(&["ROLE"]);
        role.is_ok_and(|role| format!("{role:?}").contains("\"master\""))
    }

    /// Cuts off replication by pointing the replica at a closed port.
    pub fn part(&self) {
        self.servers[1].command(&["REPLICAOF", "127.0.0.1", "1"]).unwrap();
    }
}

/// Returns the sentinels, which all tests share because they take seconds to discover each other.
fn sentinels() -> &'static Servers {
    static SENTINELS: OnceLock<Servers> = OnceLock::new();
    SENTINELS.get_or_init(|| Servers::start_each(3, sentinel(Server::builder())).unwrap())
}

/// Configures `server` to run as a sentinel.
pub fn sentinel(server: ServerBuilder) -> ServerBuilder {
    server.binary(Path::new(env!("CARGO_MANIFEST_DIR")).join("sentinel.sh"))
}

/// Starts a single sentinel that monitors `master` as the service `svc`.
pub fn monitor(master: &Server) -> Server {
    let sentinel = sentinel(Server::builder()).start().unwrap();
    let port = master.port().to_string();
    sentinel.command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
    sentinel
}

/// Returns the URL of the service `svc` with sentinels at these ports.
pub fn service_url(ports: &[u16]) -> String {
    let addresses: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("redis+sentinel://{}/svc", addresses.join(","))
}
