//! Row T16: host name resolution.

use std::{
    fs,
    net::UdpSocket,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use quorlock::{
    ConnectError, KeyState, LocalLocker, RestartGuard, Vote,
    testing::{Answer, Server, Servers},
};
use test_support::{
    calls,
    child::{black_hole, in_namespace, ip, overlay},
    cluster::Cluster,
    eventually, ms, said, secs, unhurried,
};

use super::{Full, pair};

#[test]
fn t16_a_name_that_does_not_resolve_is_one_failed_node() {
    in_namespace(|| {
        let servers = Servers::start(2).unwrap();
        let urls = [servers[0].tcp_url(), servers[1].tcp_url(), "redis://nowhere.invalid".into()];
        let locker = unhurried().nodes(urls).connect().unwrap();
        let error = || locker.stats().unwrap().nodes.remove(2).last_error;
        eventually("the lookup has failed", || error().is_some());
        let error = error().unwrap().to_string();
        assert!(error.contains("lookup"), "{error}");
        let guard = locker.lock("r").try_acquire().unwrap();
        let votes = said(guard.attempt());
        assert!(votes[2].starts_with("not sent: "), "{votes:?}");
        guard.release().unwrap();
    });
}

/// Maps `node.test` to these addresses in the current namespace.
fn node_test(addresses: &[&str]) {
    let lines: String = addresses.iter().map(|of| format!("{of} node.test\n")).collect();
    overlay("/etc/hosts", &format!("127.0.0.1 localhost\n{lines}"));
}

#[test]
fn t16_name_with_several_addresses_has_one_vote_and_is_resolved_again() {
    in_namespace(|| {
        for address in ["10.9.1.1", "10.9.1.2", "10.9.1.3"] {
            ip(&format!("address add {address}/32 dev lo"));
        }
        let at = |address: &str| {
            Server::builder().config("bind", address).config("protected-mode", "no")
        };
        let mut here = at("10.9.1.2").start().unwrap();
        let port = here.port();
        let others = Servers::start(2).unwrap();
        let urls = [format!("redis://node.test:{port}"), others[0].tcp_url(), others[1].tcp_url()];
        let connect = || {
            let builder = unhurried().nodes(&urls).connect_timeout(ms(500));
            builder.restart_guard(RestartGuard::Off).connect_local().unwrap()
        };
        let all_vote = |locker: &LocalLocker, what| {
            eventually(what, || {
                let attempt = pair(locker);
                locker.flush(ms(5));
                matches!(attempt.votes().next().unwrap().1, Vote::Granted)
            });
        };
        // Try a refusing and a silent address, each in both orders.
        for other in ["10.9.1.1", "10.9.1.9"] {
            black_hole("10.9.1.9");
            for order in [[other, "10.9.1.2"], ["10.9.1.2", other]] {
                node_test(&order);
                let locker = connect();
                all_vote(&locker, "the one that answers is found");
                assert_eq!(locker.flush(secs(5)), 0);
            }
        }
        // The name moves to another address.
        node_test(&["10.9.1.2"]);
        let locker = connect();
        all_vote(&locker, "it is there");
        let there = at("10.9.1.3").config("port", &port.to_string()).start().unwrap();
        node_test(&["10.9.1.3"]);
        here.kill().unwrap();
        all_vote(&locker, "it is followed");
        assert!(calls(&there, "set") > 0);
    });
}

/// Returns the number of running resolver threads.
fn lookups() -> usize {
    let names = fs::read_dir("/proc/self/task").unwrap();
    let names = names.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| name.trim_end() == "quorlock-resolv").count()
}

#[test]
fn t16_slow_lookup_is_shared_and_blocks_no_acquire() {
    in_namespace(|| {
        black_hole("10.9.9.9");
        overlay("/etc/resolv.conf", "nameserver 10.9.9.9\noptions timeout:3 attempts:1\n");
        let servers = Servers::start(2).unwrap();
        let urls = ["redis://slow.test".into(), servers[0].tcp_url(), servers[1].tcp_url()];
        let builder = unhurried().nodes(urls).connect_timeout(ms(300));
        let lockers = [(); 2].map(|()| builder.clone().connect_local().unwrap());
        let started = Instant::now();
        let mut most = 0;
        while started.elapsed() < secs(2) {
            for locker in &lockers {
                let attempt = pair(locker);
                assert_eq!(said(&attempt)[1..], ["granted", "granted"]);
                let slow = "not sent: timed out waiting for the DNS lookup of slow.test";
                assert!(["not waited for", slow].contains(&&*said(&attempt)[0]), "{attempt}");
                most = most.max(lookups());
            }
        }
        assert_eq!(most, 1);
    });
}

/// Starts a DNS server that resolves every name to 127.0.0.1 after `delay`. Returns the list of
/// queried names.
fn name_server(delay: Duration) -> Arc<Mutex<Vec<String>>> {
    const HEADER: usize = 12;
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:53").unwrap());
    let names = Arc::new(Mutex::new(Vec::new()));
    let asked = names.clone();
    std::thread::spawn(move || {
        let mut packet = [0; 512];
        loop {
            let (_, from) = socket.recv_from(&mut packet).unwrap();
            let name: Vec<_> = packet[HEADER..].iter().copied().take_while(|b| *b != 0).collect();
            let end = HEADER + name.len() + 5; // with a zero, the type and the class
            let is_ipv4 = packet[end - 3] == 1;
            let mut reply = packet[..end].to_vec();
            reply[2..HEADER].copy_from_slice(&[0x81, 0x80, 0, 1, 0, u8::from(is_ipv4), 0, 0, 0, 0]);
            if is_ipv4 {
                names.lock().unwrap().push(name.escape_ascii().to_string());
                reply.extend([0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, 1]);
            }
            let socket = socket.clone();
            std::thread::spawn(move || {
                std::thread::sleep(delay);
                socket.send_to(&reply, from).unwrap();
            });
        }
    });
    asked
}

/// The reply arrives after the connect timeout and is used by a later locker. The trailing dot
/// keeps the search domain from being appended.
#[test]
fn t16_late_dns_reply_is_still_used() {
    in_namespace(|| {
        let asked = name_server(secs(3));
        let resolver = "nameserver 127.0.0.1\nsearch added.test\noptions timeout:30 attempts:1\n";
        overlay("/etc/resolv.conf", resolver);
        let server = Server::start().unwrap();
        let node = format!("redis://db.:{}", server.port());
        let builder = unhurried().node(node).connect_timeout(ms(300));
        eventually("one is connected", || builder.clone().connect_local().is_ok());
        assert_eq!(*asked.lock().unwrap(), ["\\x02db"], "once");
    });
}

#[test]
fn t16_slow_lookup_is_named_for_every_node_type() {
    in_namespace(|| {
        name_server(secs(600));
        overlay("/etc/resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:1\n");
        for url in ["redis://db.", "redis+cluster://db.:7000", "redis+sentinel://db.:26379/locks"] {
            let builder = unhurried().node(url).connect_timeout(ms(100));
            let lazy = builder.clone().connect_timeout(secs(20)).node_timeout(ms(100));
            let status = builder.clone().status("r").unwrap();
            let KeyState::Unknown(unknown) = status[0].state() else { panic!("{status:?}") };
            for error in [
                unknown.to_string(),
                builder.clone().connect().unwrap_err().to_string(),
                builder.connect_local().unwrap_err().to_string(),
                lazy.connect_lazily().unwrap().lock("r").try_acquire().unwrap_err().to_string(),
            ] {
                assert!(error.contains("the DNS lookup of db."), "{url}: {error}");
                assert!(!error.contains("slow or distant"), "{url}: {error}");
            }
        }
    });
}

#[test]
fn t16_slow_lookup_of_one_master_of_a_cluster_is_named() {
    in_namespace(|| {
        name_server(secs(600));
        overlay("/etc/resolv.conf", "nameserver 127.0.0.1\noptions timeout:30 attempts:1\n");
        node_test(&["127.0.0.1"]);
        let cluster = Cluster::start(3, &[]);
        let resource = cluster.name_at(2);
        for (server, name) in cluster.servers.iter().zip(["node.test", "node.test", "slow.test"]) {
            let answer = server.command(&["CONFIG", "SET", "cluster-announce-hostname", name]);
            if answer.unwrap() != Answer::Text("OK".into()) {
                return println!("skipped: the server does not support hostnames in a cluster");
            }
        }
        cluster.configure("cluster-preferred-endpoint-type", "hostname");
        for server in &cluster.servers {
            eventually("the names have spread", || {
                let map = format!("{:?}", server.command(&["CLUSTER", "SLOTS"]).unwrap());
                map.matches(".test").count() == 3
            });
        }
        let builder = unhurried().node(cluster.url_by(&[0])).connect_timeout(secs(2));
        let locker = builder.connect().unwrap();
        let error = locker.lock(&resource).try_acquire().unwrap_err().to_string();
        assert!(error.contains("the DNS lookup of slow.test"), "{error}");
    });
}

#[test]
fn t16_silent_or_refusing_address_is_skipped() {
    in_namespace(|| {
        for address in ["10.9.1.1", "10.9.1.2", "10.9.1.3"] {
            ip(&format!("address add {address}/32 dev lo"));
        }
        let server = Server::builder().config("bind", "10.9.1.2").config("protected-mode", "no");
        let server = server.start().unwrap();
        let port = server.port();
        let _full = Full::at(&format!("10.9.1.3:{port}"));
        let builder = unhurried().node(format!("redis://node.test:{port}"));
        for other in ["10.9.1.1", "10.9.1.3"] {
            for order in [[other, "10.9.1.2"], ["10.9.1.2", other]] {
                node_test(&order);
                // A single connect must find the working address.
                let locker = builder.clone().connect_timeout(secs(4)).connect_local();
                locker.unwrap_or_else(|error| panic!("{order:?}: {error}"));
            }
        }
        node_test(&["10.9.1.1", "::1"]);
        let refused = |address: &str| format!("{address}:{port}: Connection refused");
        eventually("each says for itself why not", || {
            match builder.clone().connect_timeout(ms(500)).connect_local() {
                Err(ConnectError::NoQuorum(attempt)) => {
                    let said = &said(&attempt)[0];
                    ["10.9.1.1", "[::1]"].iter().all(|address| said.contains(&refused(address)))
                }
                _ => false,
            }
        });
        let status = builder.status("r").unwrap();
        let KeyState::Unknown(error) = status[0].state() else { panic!("{status:?}") };
        assert!(error.to_string().contains(&refused("10.9.1.1")), "{error}");
    });
}
