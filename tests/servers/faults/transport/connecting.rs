//! Rows T1, T2, T14, T15 and T18: failures to connect.

use std::{fs, time::Instant};

use quorlock::{
    ConnectError, LocalLocker, Locker, NodeError, RestartGuard, Vote,
    testing::{Data, Servers},
};
use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};
use test_support::{
    all_vote, behind_proxies,
    child::{apart, in_namespace, ip},
    connected_by, eager, eventually,
    fake::Speaker,
    first_is_out, ms, no_quorum,
    proxy::{Accept, Plan},
    said, secs, unhurried, with_ttl,
};

use super::{Full, pair, system_error};

// T1: refused.

#[test]
fn t1_refused_connection_fails_fast_and_other_nodes_vote() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connected_by(with_ttl().node_timeout(secs(30)), &servers);
    let refused = Some(Errno::CONNREFUSED.raw_os_error());
    servers[0].kill().unwrap();
    eventually("the first is known to refuse", || system_error(&pair(&locker), 0) == refused);
    let attempt = pair(&locker);
    assert_eq!(said(&attempt)[1..], ["granted", "granted"]);
    servers[1].kill().unwrap();
    eventually("the second is known to refuse", || {
        let attempt = match locker.lock("r").try_acquire() {
            Ok(guard) => guard.attempt().clone(),
            Err(error) => no_quorum(error),
        };
        system_error(&attempt, 1) == refused
    });
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert_eq!([0, 1].map(|node| system_error(&attempt, node)), [refused; 2], "{attempt}");
    assert!(attempt.elapsed() < secs(3), "a tenth of what a node is given: {attempt}");
    eventually("it is released", || servers[2].get("r").unwrap().is_none());
}

#[test]
fn t1_reconnects_back_off_if_a_node_resets_every_connection() {
    let (_servers, proxies, locker) = behind_proxies(3, unhurried());
    proxies[0].set(Plan { accept: Accept::Reset, ..Plan::default() });
    proxies[0].cut_all();
    let started = Instant::now();
    let mut rounds = 0;
    while started.elapsed() < secs(1) || proxies[0].connections() < 3 {
        assert_eq!(said(&pair(&locker))[1..], ["granted", "granted"]);
        rounds += 1;
    }
    // The first retry is immediate. The delay then starts at 25 to 50 ms and doubles.
    let tries = proxies[0].connections() - 1;
    assert!((2..=10).contains(&tries), "{tries} in {rounds} rounds");
    assert!([1, 2].map(|node: usize| proxies[node].connections()) == [1, 1]);
}

// T2: no answer to a connect.

#[test]
#[ignore = "long: `make test-all`"]
fn long_t2_unanswered_connect_is_not_duplicated_and_blocks_no_acquire() {
    if crate::lacks_proc() {
        return;
    }
    let (full, servers) = (Full::start(), Servers::start(2).unwrap());
    let urls = [full.url(), servers[0].tcp_url(), servers[1].tcp_url()];
    let builder = unhurried().nodes(&urls).node_timeout(secs(30)).connect_timeout(secs(60));
    let locker = builder.connect_local().unwrap();
    let first = full.knocking();
    assert_eq!(first.len(), 1);
    for _ in 0..50 {
        let attempt = pair(&locker);
        assert_eq!(said(&attempt), ["not waited for", "granted", "granted"]);
        assert!(attempt.elapsed() < secs(3), "a tenth of what a node is given: {attempt}");
    }
    assert_eq!(full.knocking(), first, "all attempts use the same connect");
    drop(locker);

    // A vote shows the timeout only during the backoff, which can be shorter than `knocking` takes.
    let locker = unhurried().nodes(&urls).connect_timeout(ms(500)).connect_local().unwrap();
    let mut seen = full.knocking();
    eventually("it is given up", || said(&pair(&locker))[0] == "not sent: timed out");
    eventually("it is replaced twice", || {
        pair(&locker);
        let pending = full.knocking();
        // This timeout leaves room for one repeat of an unanswered connect.
        assert!(pending.len() <= 2, "{pending:?}");
        seen.extend(pending);
        seen.len() >= 5
    });
    assert_eq!(locker.flush(secs(5)), 0);
}

#[test]
fn t2_connect_error_names_a_majority_that_timed_out() {
    if !cfg!(target_os = "linux") {
        return println!("skipped: the test relies on how Linux treats a full listen queue");
    }
    let (full, servers) = ([Full::start(), Full::start()], Servers::start(1).unwrap());
    let builder = eager().nodes([full[0].url(), servers[0].tcp_url(), full[1].url()]);
    let error = builder.connect_timeout(secs(2)).connect_local().unwrap_err();
    let ConnectError::NoQuorum(attempt) = error else { panic!("{error}") };
    assert_eq!(said(&attempt), ["timed out", "granted", "timed out"]);
}

// T14: no file descriptors.

#[test]
fn t14_descriptor_exhaustion_affects_only_the_reconnecting_node() {
    apart(|| {
        let mut servers = Servers::start(3).unwrap();
        let locker = connected_by(unhurried().restart_guard(RestartGuard::Off), &servers);
        servers[0].restart(Data::Wipe).unwrap();
        let limits = getrlimit(Resource::Nofile);
        // Descriptors 0 to 2 are in use, so no new one can be opened. Open ones stay valid.
        let none = Rlimit { current: Some(3), maximum: limits.maximum };
        setrlimit(Resource::Nofile, none).unwrap();
        let full = Some(Errno::MFILE.raw_os_error());
        // The first attempts may see the old connection close.
        eventually("it is to be connected to again", || system_error(&pair(&locker), 0) == full);
        for _ in 0..100 {
            let attempt = pair(&locker);
            // If a reconnect is due just then, the other nodes reply before it fails.
            let said_first = &said(&attempt)[0];
            assert!(
                said_first == "not waited for" || system_error(&attempt, 0) == full,
                "{attempt}"
            );
            assert_eq!(said(&attempt)[1..], ["granted", "granted"]);
        }
        // The locker must not busy-loop while a caller waits.
        let polls = locker.io_counts().polls;
        let holder = locker.lock("r").try_acquire().unwrap();
        locker.lock("r").timeout(secs(1)).acquire().unwrap_err();
        let polls = locker.io_counts().polls - polls;
        assert!(polls < 200, "{polls} in a second");
        holder.release().unwrap();
        setrlimit(Resource::Nofile, limits).unwrap();
        all_vote(locker, &servers);
    });
}

#[test]
fn t14_connect_reports_descriptor_exhaustion() {
    apart(|| {
        let servers = Servers::start(1).unwrap();
        let limits = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(3), ..limits }).unwrap();
        for result in [
            LocalLocker::connect(servers.tcp_urls()).map(drop),
            Locker::connect(servers.tcp_urls()).map(drop),
        ] {
            let Err(ConnectError::Io(error)) = result else { panic!("{result:?}") };
            assert_eq!(error.raw_os_error(), Some(Errno::MFILE.raw_os_error()));
        }
        setrlimit(Resource::Nofile, limits).unwrap();
        LocalLocker::connect(servers.tcp_urls()).unwrap();
    });
}

// T15: no route or no local port.

#[test]
fn t15_unroutable_nodes_report_the_os_error() {
    in_namespace(|| {
        let servers = Servers::start(3).unwrap();
        ip("route add unreachable 10.30.0.1/32");
        let mut urls = servers.tcp_urls();
        urls.extend(["redis://10.20.0.1".into(), "redis://10.30.0.1".into()]);
        let locker = unhurried().nodes(urls).connect_local().unwrap();
        for _ in 0..20 {
            // An attempt that coincides with a reconnect has no error for that node yet.
            let mut attempt = pair(&locker);
            eventually("both nodes are in backoff", || {
                attempt = pair(&locker);
                [3, 4].iter().all(|node| system_error(&attempt, *node).is_some())
            });
            assert_eq!(system_error(&attempt, 3), Some(Errno::NETUNREACH.raw_os_error()));
            assert_eq!(system_error(&attempt, 4), Some(Errno::HOSTUNREACH.raw_os_error()));
            assert_eq!(attempt.granted(), 3);
        }
    });
}

#[test]
fn t15_port_exhaustion_affects_only_new_connections() {
    in_namespace(|| {
        let range = |range| fs::write("/proc/sys/net/ipv4/ip_local_port_range", range).unwrap();
        let servers = Servers::start(3).unwrap();
        range("60001 60001");
        let first = connected_by(unhurried(), &servers);
        let connect =
            || unhurried().nodes(servers.tcp_urls()).connect_timeout(secs(2)).connect_local();
        let ConnectError::NoQuorum(attempt) = connect().unwrap_err() else { panic!() };
        for (_, vote) in attempt.votes() {
            let Vote::Failed(NodeError::Io(error)) = vote else { panic!("{attempt}") };
            assert_eq!(error.raw_os_error(), Some(Errno::ADDRNOTAVAIL.raw_os_error()));
        }
        pair(&first);
        range("60001 60999");
        pair(&connect().unwrap());
    });
}

// T18: another protocol.

#[test]
fn t18_other_protocols_are_reported() {
    let no_server = |byte| format!("not a Redis server: no reply starts with '{byte}'");
    for (words, expected) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], no_server('H')),
        (
            b"\x15\x03\x01\x00\x02\x02\x0a",
            "protocol error: the port expects TLS; use rediss://".into(),
        ),
        (b"SSH-2.0-OpenSSH_9.2p1\r\n", no_server('S')),
        (b"220 mail.example.org ESMTP\r\n", no_server('2')),
    ] {
        for hangs_up in [false, true] {
            let (speaker, servers) =
                (Speaker::start(words, hangs_up).unwrap(), Servers::start(2).unwrap());
            let urls = [speaker.url(), servers[0].tcp_url(), servers[1].tcp_url()];
            let locker = unhurried().nodes(urls).connect().unwrap();
            let stats = first_is_out(&locker, &expected);
            assert!(
                (1..=speaker.connections())
                    .contains(&usize::try_from(stats.protocol_errors).unwrap())
            );
        }
    }
}
