//! URLs whose addresses do not correspond one to one to the service's sentinels.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    thread,
};

use quorlock::{
    FindingKind, ProtocolError, Severity,
    testing::{Proxy, Server},
};
use test_support::{
    features::{ACL, lacks},
    guarded, unhurried,
};

use crate::failover::fleet::{Pair, monitor, service_url};

fn finding(url: &str) -> Option<(Severity, String)> {
    let mut findings = guarded().node(url).inspect().unwrap().findings.into_iter();
    let finding = findings.find(|finding| finding.kind == FindingKind::SentinelAddresses)?;
    Some((finding.severity, finding.what.into()))
}

/// Asserts the warning of an inspection, a locker's statistics and `quorlock run`.
#[track_caller]
fn assert_warning(url: &str, expected: Option<&str>) {
    assert_eq!(finding(url), expected.map(|text| (Severity::Warning, text.into())));
    let stats = unhurried().node(url).connect().unwrap().stats().unwrap();
    assert_eq!(stats.nodes[0].sentinel_warning.as_deref(), expected);
    #[cfg(feature = "cli")]
    {
        let mut run = std::process::Command::new(env!("CARGO_BIN_EXE_quorlock"));
        run.env("QUORLOCK_RESTART_GUARD", "after-change");
        let output =
            run.args(["run", "-N", url, "--node-timeout", "10s", "r", "true"]).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}");
        assert_eq!(stderr.contains(expected.unwrap_or("warning")), expected.is_some(), "{stderr}");
    }
}

/// Starts a round-robin load balancer and returns its port.
fn balance(ports: [u16; 2]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let forward = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || {
            io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both))
        });
    };
    thread::spawn(move || {
        for (client, port) in listener.incoming().flatten().zip(ports.into_iter().cycle()) {
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            forward(client.try_clone().unwrap(), server.try_clone().unwrap());
            forward(server, client);
        }
    });
    port
}

/// Covers fault S20.
#[test]
fn one_address_for_three_sentinels_is_reported() {
    let pair = &Pair::start_some(1)[0];
    assert_warning(&pair.url(), None);
    let url = format!("{}/{}", pair.url().split(',').next().unwrap(), pair.name);
    assert_warning(&url, Some("the URL lists only 1 of 3 sentinels"));
}

#[test]
fn two_addresses_of_one_sentinel_are_reported() {
    let master = Server::start().unwrap();
    let sentinel = monitor(&master);
    let proxy = Proxy::start(sentinel.tcp_url()).unwrap();
    let [direct, alias] = [sentinel.port(), proxy.port()];
    assert_warning(&service_url(&[direct]), None);
    let expected = format!("127.0.0.1:{direct} and 127.0.0.1:{alias} lead to the same sentinel");
    assert_warning(&service_url(&[direct, alias]), Some(&expected));
}

#[test]
fn check_finds_a_balancer_even_if_the_sentinels_do_not_know_each_other() {
    let masters = [Server::start().unwrap(), Server::start().unwrap()];
    let sentinels = masters.each_ref().map(monitor);
    let port = balance(sentinels.each_ref().map(Server::port));
    let expected = format!("127.0.0.1:{port} leads to several sentinels");
    assert_eq!(finding(&service_url(&[port])), Some((Severity::Warning, expected)));
}

#[test]
fn optional_commands_may_be_denied() {
    let master = Server::start().unwrap();
    if lacks(&master, ACL) {
        return;
    }
    let sentinel = monitor(&master);
    let rule = "ACL SETUSER default -@all +auth +hello +sentinel|get-master-addr-by-name";
    sentinel.command(&rule.split(' ').collect::<Vec<_>>()).unwrap();
    let url = service_url(&[sentinel.port()]);
    let locker = unhurried().node(&url).connect_local().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    assert_eq!(finding(&url).unwrap().0, Severity::Remark);
}

#[test]
fn confusing_a_sentinel_with_a_server_names_the_remedy() {
    let master = Server::start().unwrap();
    let sentinel = monitor(&master);
    let error = unhurried().node(sentinel.tcp_url()).connect().unwrap_err().to_string();
    assert!(error.ends_with("is a sentinel; use redis+sentinel://HOST:PORT/SERVICE"), "{error}");

    if lacks(&master, ACL) {
        return;
    }
    sentinel.command(&["ACL", "SETUSER", "default", ">secret"]).unwrap();
    let error = unhurried().node(service_url(&[sentinel.port()])).connect().unwrap_err();
    assert!(error.to_string().ends_with("set sentinel_pass in the URL"), "{error}");
}

/// An endless repeat of the query would end in a timeout instead.
#[test]
fn invalid_master_address_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = service_url(&[listener.local_addr().unwrap().port()]);
    let serve = |mut client: TcpStream| {
        client.read_exact(&mut [0])?;
        // The errors answer `HELLO`, `INFO` and `SENTINEL MASTER`.
        client.write_all(b"-ERR\r\n-ERR\r\n-ERR\r\n*2\r\n$9\r\n127.0.0.1\r\n$1\r\n0\r\n")?;
        io::copy(&mut client, &mut io::sink())
    };
    thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(serve(client))));
    let error = unhurried().node(url).connect().unwrap_err().to_string();
    assert!(error.ends_with(&ProtocolError::UnexpectedReply.to_string()), "{error}");
}
