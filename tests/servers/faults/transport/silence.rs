//! Row T22: a port that accepts connections and never serves them.

use quorlock::{
    Builder, KeepAlive, Locker,
    testing::{Proxy, Server},
};
use test_support::{
    cluster::Cluster,
    eventually,
    fleet::sentinel,
    ms,
    proxy::{Accept, Flow, Plan},
    secs,
};

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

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

    fn cluster() -> Self {
        let servers = Cluster::patient(&Server::builder(), 1).servers;
        let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
        let port = proxy.port().to_string();
        servers[0].command(&["CONFIG", "SET", "cluster-announce-port", &port]).unwrap();
        Self { url: format!("redis+cluster://127.0.0.1:{port}"), proxy, _servers: servers }
    }

    fn locker(&self) -> Locker {
        let locker = Builder::new().node(&self.url).node_timeout(secs(1)).connect_lazily().unwrap();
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
        scope.spawn(|| test(Fronted::cluster()));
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

/// An idle locker starts its fourth connection after 6 s, and the fifth after 14 s.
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

/// At the intervals for an idle node, the sixth connection would start after more than 20 s.
#[test]
fn t22_silent_sentinel_is_asked_again_without_a_call() {
    let master = Server::start().unwrap();
    let sentinel = sentinel(Server::builder()).start().unwrap();
    let port = master.port().to_string();
    sentinel.command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
    let proxy = Proxy::start(sentinel.tcp_url()).unwrap();
    proxy.script(|number| if number < 5 { Plan::silent() } else { Plan::default() });
    let url = format!("redis+sentinel://127.0.0.1:{}/svc", proxy.port());
    let started = std::time::Instant::now();
    let locker = Builder::new().node(url).connect_lazily().unwrap();
    eventually("the master is connected", || test_support::is_ready(&locker));
    assert!(started.elapsed() < secs(18), "{:?}", started.elapsed());
}

/// Each reply takes longer than the time between two connections.
#[test]
fn slow_server_answers_the_first_ping_and_gets_no_further_handshake() {
    let node = Fronted::plain();
    node.proxy.set(Plan::down(Flow { delay: ms(500), ..Flow::default() }));
    let builder = Builder::new().node(&node.url).connect_timeout(ms(100));
    let locker = builder.connect_lazily().unwrap();
    locker.ready(secs(30)).unwrap();
    let sent = node.proxy.sent();
    assert!(sent[1].starts_with(PING) && sent[1].len() > PING.len());
    assert!(sent[2..].iter().all(|later| PING.starts_with(later)));
    eventually("the others are closed", || node.proxy.ended() == sent.len() - 1);
}

#[test]
fn port_that_rejects_a_ping_gets_an_ordinary_handshake() {
    let node = Fronted::plain();
    node.proxy.script(|number| match number {
        0 => Plan::silent(),
        1 => Plan { accept: Accept::Reset, ..Plan::default() },
        _ => Plan::default(),
    });
    let _locker = node.locker();
    assert!(!node.proxy.sent().last().unwrap().starts_with(PING));
}
