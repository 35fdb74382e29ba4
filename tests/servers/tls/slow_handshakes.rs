//! TLS handshakes that outlast the connect timeout, because the server is slow or stays silent.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    AcquireError, Builder, Locker,
    testing::{Answer, Proxy, Server},
};
use test_support::{
    authority::Authority,
    eager, eventually, ms,
    proxy::{Flow, Plan},
    secs,
};

use super::deployment::Deployment;

const TIMEOUT: Duration = ms(100);

/// Starts a proxy that delays each of the server's replies by three connect timeouts.
fn slow_proxy(server: &Server) -> Proxy {
    let proxy = Proxy::start(server.tcp_url()).unwrap();
    proxy.set(Plan::down(Flow { delay: TIMEOUT * 3, ..Flow::default() }));
    proxy
}

fn hasty(url: String) -> Builder {
    eager().node(url).connect_timeout(TIMEOUT)
}

fn connected(url: String) -> Locker {
    let locker = hasty(url).connect_lazily().unwrap();
    locker.ready(secs(30)).unwrap();
    locker
}

#[test]
fn slow_server_finishes_the_first_handshake() {
    let node = Deployment::plain();
    let proxy = slow_proxy(&node.servers[0]);
    let _locker = connected(node.url_at(proxy.port()));
    let sent = proxy.sent();
    assert!(sent.len() > 1, "the first attempt has timed out");
    assert!(sent[1..].iter().all(|later| later.len() < sent[0].len()), "only the first is used");
    eventually("the others are closed", || proxy.ended() == sent.len() - 1);
}

#[test]
fn slow_sentinel_and_its_slow_master_finish_their_handshakes() {
    let mut to_master = None;
    let announce = |master: &Server| to_master.insert(slow_proxy(master)).port();
    let Some(node) = Deployment::sentinel(announce) else { return };
    let to_sentinel = slow_proxy(&node.servers[0]);
    let locker = connected(node.url_at(to_sentinel.port()));
    let master = format!("127.0.0.1:{}", to_master.as_ref().unwrap().port());
    assert_eq!(locker.stats().unwrap().nodes[0].master.as_deref(), Some(&*master));
}

/// Returns a locker whose master has finished a late handshake, and a proxy to its sentinel. Before
/// the master replies, that proxy has been silent for longer than a sentinel's report counts.
fn with_unconfirmed_master(node: &Deployment) -> (Locker, Proxy) {
    let [sentinel, master] = &node.servers[..] else { unreachable!() };
    let proxy = Proxy::start(sentinel.tcp_url()).unwrap();
    master.command(&["CLIENT", "PAUSE", "8000"]).unwrap();
    master.pause().unwrap();
    let locker = eager().node(node.url_at(proxy.port())).connect_lazily().unwrap();
    thread::sleep(ms(1500));
    proxy.set_live(Plan::down(Flow { swallow: true, ..Flow::default() }));
    master.resume().unwrap();
    thread::sleep(secs(7));
    let error = locker.ready(ms(100)).unwrap_err();
    assert!(error.to_string().contains("sentinel"), "{error}");
    let error = locker.lock("r").timeout(ms(200)).acquire().unwrap_err();
    assert!(error.is_unavailable() && error.to_string().contains("sentinel"), "{error}");
    (locker, proxy)
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_slow_master_repeats_no_handshake_for_a_silent_sentinel() {
    let Some(node) = Deployment::sentinel(Server::port) else { return };
    let (locker, proxy) = with_unconfirmed_master(&node);
    proxy.set(Plan::default());
    locker.ready(secs(30)).unwrap();
    let Answer::Text(clients) = node.servers[1].command(&["CLIENT", "LIST"]).unwrap() else {
        panic!("the list is text");
    };
    let others = clients.lines().filter(|line| !line.contains("name=sentinel"));
    let ages = others.flat_map(|line| line.split(' ')).filter_map(|it| it.strip_prefix("age="));
    let oldest = ages.map(|age| age.parse::<u32>().unwrap()).max();
    assert!(oldest >= Some(6), "the locker has connected again: {clients}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_slow_master_is_left_when_another_is_confirmed() {
    let Some(node) = Deployment::sentinel(Server::port) else { return };
    let other = node.authority.server(&node.authority.issue(&["127.0.0.1"])).start().unwrap();
    let (locker, proxy) = with_unconfirmed_master(&node);
    let port = other.port().to_string();
    node.servers[0].command(&["SENTINEL", "REMOVE", "svc"]).unwrap();
    node.servers[0].command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
    proxy.set(Plan::default());
    locker.ready(secs(30)).unwrap();
    assert_eq!(locker.stats().unwrap().nodes[0].master, Some(format!("127.0.0.1:{port}").into()));
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_slow_master_does_not_hide_a_service_that_was_removed() {
    let Some(node) = Deployment::sentinel(Server::port) else { return };
    let (locker, proxy) = with_unconfirmed_master(&node);
    node.servers[0].command(&["SENTINEL", "REMOVE", "svc"]).unwrap();
    proxy.set(Plan::default());
    let error = locker.ready(secs(12)).unwrap_err();
    assert!(error.to_string().contains("do not monitor a service named svc"), "{error}");
}

#[test]
fn slow_cluster_finishes_the_first_handshake() {
    let node = Deployment::cluster(1);
    let proxy = slow_proxy(&node.servers[0]);
    let announce = ["CONFIG", "SET", "cluster-announce-port", &proxy.port().to_string()];
    assert_eq!(node.servers[0].command(&announce).unwrap(), Answer::Text("OK".into()));
    let _locker = connected(node.url_at(proxy.port()));
    let sent = proxy.sent();
    assert!(sent.len() > 1, "the first attempt has timed out");
    assert!(sent[1..].iter().all(|later| later.len() < sent[0].len()), "only the first is used");
}

#[test]
fn connect_keeps_its_timeout_and_closes_its_handshakes() {
    let node = Deployment::plain();
    let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
    proxy.set(Plan::down(Flow { swallow: true, ..Flow::default() }));
    let error = hasty(node.url_at(proxy.port())).connect().unwrap_err().to_string();
    assert!(error.contains("timed out"), "{error}");
    eventually("all are closed", || {
        proxy.connections() > 0 && proxy.ended() == proxy.connections()
    });
}

#[test]
fn silent_port_gets_few_handshakes_and_is_used_once_it_serves() {
    let node = Deployment::plain();
    let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
    proxy.set(Plan::down(Flow { swallow: true, ..Flow::default() }));
    let started = Instant::now();
    let locker = hasty(node.url_at(proxy.port())).connect_lazily().unwrap();
    eventually("the oldest and the newest stay open", || {
        proxy.connections() >= 6 && proxy.connections() - proxy.ended() == 2
    });
    // The sixth follows intervals of at least 1, 4, 8, 8 and 8 timeouts.
    assert!(started.elapsed() >= TIMEOUT * 25, "{:?}", started.elapsed());
    proxy.set(Plan::default());
    locker.ready(secs(60)).unwrap();
    eventually("one stays open", || proxy.connections() - proxy.ended() == 1);
}

/// Without a lock, the fifth handshake would start after 21 s.
#[test]
fn silent_port_is_retried_promptly_for_a_held_lock_or_a_pending_release() {
    for is_released in [false, true] {
        let node = Deployment::plain();
        let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
        let builder = eager().node(node.url_at(proxy.port())).node_timeout(secs(1));
        let locker = builder.ttl(secs(15)).connect_lazily().unwrap();
        let mut guard = Some(locker.lock("r").timeout(secs(60)).acquire().unwrap());
        let served_from = proxy.connections() + 4;
        proxy.script(move |it| if it < served_from { Plan::silent() } else { Plan::default() });
        proxy.cut_all();
        eventually("a handshake is silent", || proxy.connections() > served_from - 4);
        if is_released {
            guard = None;
        }
        locker.ready(secs(10)).unwrap();
        assert_eq!(locker.flush(secs(10)), 0);
        assert_eq!(node.servers[0].get("r").unwrap().is_some(), guard.is_some());
    }
}

/// Without a deadline, the fourth handshake would start after 13 s.
#[test]
fn silent_port_gets_another_handshake_before_a_caller_gives_up() {
    let node = Deployment::plain();
    let waits: [fn(&Locker); 2] = [
        |locker| locker.ready(secs(11)).unwrap(),
        |locker| drop(locker.lock("r").timeout(secs(11)).acquire().unwrap()),
    ];
    for wait in waits {
        let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
        proxy.script(|number| if number < 3 { Plan::silent() } else { Plan::default() });
        let builder = eager().node(node.url_at(proxy.port())).node_timeout(secs(1));
        wait(&builder.connect_lazily().unwrap());
    }
}

/// For an idle locker, the fifth handshake would start after 21 s.
#[test]
fn silent_port_is_retried_promptly_for_calls_that_do_not_wait() {
    type Call = fn(&Locker) -> Result<(), AcquireError>;
    let try_lock: Call = |locker| locker.lock("r").try_acquire().map(drop);
    let inquire: Call = |locker| locker.is_locked("r").map(drop);
    let sentinel = Deployment::sentinel(Server::port);
    let plain = Deployment::plain();
    let cases = [(Some(&plain), try_lock), (Some(&plain), inquire), (sentinel.as_ref(), try_lock)];
    for (node, call) in cases {
        let Some(node) = node else { continue };
        let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
        proxy.script(|number| if number < 4 { Plan::silent() } else { Plan::default() });
        let locker = eager().node(node.url_at(proxy.port())).connect_lazily().unwrap();
        let started = Instant::now();
        while let Err(error) = call(&locker) {
            assert!(started.elapsed() < secs(15), "{} handshakes: {error}", proxy.connections());
            thread::sleep(TIMEOUT);
        }
    }
}

/// An idle locker starts its third handshake after 5 s, and the fourth after 13 s.
#[test]
fn first_call_of_an_idle_locker_starts_a_handshake() {
    type Call = fn(&Locker) -> Result<(), AcquireError>;
    let try_lock: Call = |locker| locker.lock("r").try_acquire().map(drop);
    let wait: Call = |locker| locker.lock("r").timeout(secs(3)).acquire().map(drop);
    let inquire: Call = |locker| locker.is_locked("r").map(drop);
    let sentinel = Deployment::sentinel(Server::port);
    let plain = Deployment::plain();
    let cluster = Deployment::cluster(1);
    let cases = [
        (Some(&plain), try_lock),
        (Some(&plain), inquire),
        (Some(&cluster), try_lock),
        // The sentinels' last timeout fails a try at once.
        (sentinel.as_ref(), wait),
    ];
    thread::scope(|scope| {
        for (node, call) in cases {
            let Some(node) = node else { continue };
            scope.spawn(move || {
                let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
                proxy.script(|it| if it < 3 { Plan::silent() } else { Plan::delay(ms(100)) });
                let builder = eager().node(node.url_at(proxy.port())).node_timeout(secs(3));
                let builder = builder.key_prefix(format!("{}/", proxy.port()));
                let locker = builder.connect_lazily().unwrap();
                eventually("three handshakes are silent", || proxy.connections() == 3);
                // The current attempt has too little time left for the new handshake.
                thread::sleep(ms(2850));
                call(&locker).unwrap_or_else(|error| panic!("{}: {error}", node.url()));
            });
        }
    });
}

/// A paused server finishes each TLS handshake, like a proxy in front of a server that hangs.
#[test]
fn held_lock_hastens_connections_that_fall_silent_after_their_tls_handshake() {
    let node = Deployment::plain();
    let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
    let locker = eager().node(node.url_at(proxy.port())).connect_lazily().unwrap();
    let guard = locker.lock("r").ttl(secs(12)).timeout(secs(60)).acquire().unwrap();
    let before = proxy.connections();
    node.servers[0].command(&["CLIENT", "PAUSE", "60000"]).unwrap();
    proxy.cut_all();
    // Doubling the time for each would start the fifth after about 13 s.
    eventually("five connections are silent", || proxy.connections() >= before + 5);
    assert!(guard.validity() > Duration::ZERO);
}

#[test]
fn slow_server_with_an_untrusted_certificate_is_rejected_for_that() {
    let node = Deployment::plain();
    let proxy = Proxy::start(node.servers[0].tcp_url()).unwrap();
    let slow = Plan::down(Flow { delay: TIMEOUT * 3, ..Flow::default() });
    proxy.script(move |number| if number == 0 { slow.clone() } else { Plan::silent() });
    let stranger = Authority::new();
    let locker = hasty(stranger.trusted(&proxy.url())).connect_lazily().unwrap();
    let error = locker.ready(secs(30)).unwrap_err().to_string();
    assert!(error.contains("certificate") && !error.contains("timed out"), "{error}");
}
