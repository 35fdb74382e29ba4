//! Row T22: a port that accepts connections and never serves them.

use quorlock::{
    KeepAlive, Locker,
    testing::{Proxy, Server},
};
use test_support::{
    cluster::Cluster,
    eager, eventually, ms,
    proxy::{Flow, Plan},
    secs,
};

/// A node whose master is behind a proxy.
struct Fronted {
    url: String,
    proxy: Proxy,
    _servers: Vec<Server>,
}

impl Fronted {
    fn plain() -> Self {
        let server = Server::start().unwrap();
        let proxy = Proxy::start(server.tcp_url()).unwrap();
        Self { url: proxy.url(), proxy, _servers: vec![server] }
    }

    /// Returns `None` if the server would not announce the proxy.
    fn cluster() -> Option<Self> {
        let servers = Cluster::patient(&Server::builder(), 1).servers;
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let port = proxy.port().to_string();
        servers[0].command(&["CONFIG", "SET", "cluster-announce-port", &port]).unwrap();
        let nodes = format!("{:?}", servers[0].command(&["CLUSTER", "NODES"]).unwrap());
        if !nodes.contains(&format!(":{port}@")) {
            println!("skipped: this server applies cluster-announce-port only at startup");
            return None;
        }
        Some(Self { url: format!("redis+cluster://127.0.0.1:{port}"), proxy, _servers: servers })
    }

    fn locker(&self) -> Locker {
        let locker = eager().node(&self.url).node_timeout(secs(1)).connect_lazily().unwrap();
        locker.ready(secs(60)).unwrap();
        locker
    }

    /// Cuts the connections, and leaves the next `count` unserved.
    fn fall_silent(&self, count: usize) -> usize {
        let served_from = self.proxy.connections() + count;
        self.proxy
            .script(move |it| if it < served_from { Plan::silent() } else { Plan::default() });
        self.proxy.cut_all();
        served_from
    }
}

fn on_each_node_type(test: fn(Fronted)) {
    std::thread::scope(|scope| {
        scope.spawn(|| test(Fronted::plain()));
        scope.spawn(|| Fronted::cluster().map(test));
    });
}

/// Doubling the time for each connection would start the sixth after about 20 s.
#[test]
fn t22_held_lock_gets_another_connection_in_time() {
    on_each_node_type(|node| {
        let locker = node.locker();
        let request = locker.lock("r").ttl(secs(15)).keep_alive(KeepAlive::default());
        let guard = request.timeout(secs(60)).acquire().unwrap();
        let served_from = node.fall_silent(5);
        eventually("a connection is served", || node.proxy.connections() > served_from);
        locker.ready(secs(10)).unwrap();
        guard.extend(secs(15)).unwrap();
    });
}

/// Doubling the time for each connection would start the fifth after about 13 s.
#[test]
fn t22_request_gets_another_connection_before_its_deadline() {
    on_each_node_type(|node| {
        let locker = node.locker();
        let served_from = node.fall_silent(4);
        eventually("a connection is silent", || node.proxy.connections() > served_from - 4);
        drop(locker.lock("r").timeout(secs(10)).acquire().unwrap());
    });
}

/// An idle locker starts its fourth connection after 7 s, and the fifth after 14 s.
#[test]
fn t22_first_try_of_an_idle_locker_starts_a_connection() {
    let node = Fronted::plain();
    let locker = node.locker();
    let served_from = node.fall_silent(4);
    eventually("four connections are silent", || node.proxy.connections() == served_from);
    std::thread::sleep(ms(2300));
    assert_eq!(node.proxy.connections(), served_from);
    drop(locker.lock("r").try_acquire().unwrap());
}

/// Each reply takes longer than the time between two connections. The connection that is open when
/// the first is answered must be the last.
#[test]
fn slow_server_keeps_a_connection_once_it_has_answered() {
    // A cluster needs several replies within eight connect timeouts.
    let cluster = Fronted::cluster().map(|node| (node, ms(650)));
    for (node, delay) in [(Fronted::plain(), ms(1300))].into_iter().chain(cluster) {
        node.proxy.set(Plan::down(Flow { delay, ..Flow::default() }));
        let builder = eager().node(&node.url).connect_timeout(ms(500));
        let locker = builder.connect_lazily().unwrap();
        locker.ready(secs(60)).unwrap();
        assert!(node.proxy.connections() <= 4, "{} connections", node.proxy.connections());
        eventually("one stays open", || node.proxy.connections() - node.proxy.ended() == 1);
    }
}

/// The connection that is kept open during the silence never gets a reply.
#[test]
fn server_that_is_slow_after_a_silence_gets_a_lasting_connection() {
    let node = Fronted::plain();
    let slow = Plan::down(Flow { delay: ms(600), ..Flow::default() });
    node.proxy.script(move |number| if number < 3 { Plan::silent() } else { slow.clone() });
    let builder = eager().node(&node.url).connect_timeout(ms(200));
    builder.connect_lazily().unwrap().ready(secs(30)).unwrap();
}
