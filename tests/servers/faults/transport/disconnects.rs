//! Rows T7 and T9 to T13: connections that break or lose data while commands are in flight.

use std::time::{Duration, Instant};

use quorlock::{
    LocalLocker, NodeError, Vote,
    internal::script::Script,
    testing::{Answer, Network, Server, Servers},
};
use test_support::{
    all_vote,
    asked::{RELEASE, SET, asked, command_len},
    behind_proxies, calls,
    child::{black_hole, in_namespace, ip, undo_black_hole},
    connected_by, connections_to, deletes, eventually, handshake_passes, info, labelled, ms,
    no_quorum,
    proxy::{Cut, Flow, Plan},
    pttl, releases, reset_calls, said, secs, unhurried, values, with_ttl,
};

use super::{all_grant, comes_to_rest, pair};

// T7: a connection that breaks.

const TTL: Duration = Duration::from_secs(10);

/// Three proxied nodes, a locker, and the length in bytes of its `SET` command.
struct Broken {
    servers: Servers,
    proxies: Network,
    locker: LocalLocker,
    set_bytes: usize,
}

impl Broken {
    fn start() -> Self {
        let builder = unhurried().connect_timeout(secs(1));
        let (servers, proxies, locker) = behind_proxies(3, builder);
        locker.await_nudges();
        let sent = || proxies[0].sent()[0].len();
        let before = sent();
        let guard = locker.lock("r").ttl(TTL).try_acquire().unwrap();
        eventually("it is sent", || sent() > before);
        let set_bytes = command_len(&proxies[0].sent()[0][before..]);
        guard.release().unwrap();
        assert_eq!(locker.flush(secs(5)), 0);
        reset_calls(&servers);
        Self { servers, proxies, locker, set_bytes }
    }

    /// Makes an attempt fail by breaking two connections, and returns its token.
    ///
    /// `plan` gets the byte counts sent and received so far. New connections to those two nodes are
    /// silent.
    fn fail(&self, ttl: Duration, plan: impl Fn(usize, usize) -> Plan) -> String {
        let third = || asked(&self.proxies[2], "r")[0].clone();
        self.locker.await_nudges();
        let before = third().len();
        for proxy in &self.proxies[..2] {
            proxy.set_live(plan(proxy.sent()[0].len(), proxy.replied()));
            proxy.set(Plan::silent());
        }
        let attempt = no_quorum(self.locker.lock("r").ttl(ttl).try_acquire().unwrap_err());
        let said: Vec<_> = attempt.votes().map(|(_, vote)| vote).collect();
        let [Vote::Unknown(first), Vote::Unknown(second), Vote::Granted | Vote::Pending] = said[..]
        else {
            panic!("{attempt}")
        };
        for error in [first, second] {
            assert!(matches!(error, NodeError::Closed | NodeError::Io(_)), "{attempt}");
        }
        // The release follows the SET.
        let released = || third().get(before + 1).filter(|(what, _)| *what == RELEASE).cloned();
        eventually("the others are released", || released().is_some());
        released().unwrap().1
    }

    /// Restores the network and asserts that the release is the first command on each new
    /// connection.
    fn mend(&self, token: &str) {
        for proxy in self.proxies.iter() {
            proxy.set(Plan::default());
        }
        comes_to_rest(&self.locker, &self.servers);
        for proxy in &self.proxies[..2] {
            let connections = asked(proxy, "r");
            assert_eq!(connections.last().unwrap()[0], (RELEASE, token.into()));
            let releases = |of: &Vec<_>| of.contains(&(RELEASE, token.into()));
            assert_eq!(connections.iter().skip(1).filter(|of| releases(of)).count(), 1);
        }
        let (_, protocol_errors) = self.locker.reply_counts();
        assert_eq!(protocol_errors, 0);
        self.locker.lock("r").try_acquire().unwrap().release().unwrap();
    }
}

#[test]
fn t7_lost_reply_is_unknown_and_released_on_the_next_connection() {
    for cut in [Cut::Fin, Cut::Rst] {
        for read in [0, 3] {
            let scene = Broken::start();
            let token = scene.fail(TTL, |_, down| {
                Plan::down(Flow { cut_after: Some((down + read, cut)), ..Flow::default() })
            });
            // The SET was executed, and its key stays while the nodes are unreachable.
            for server in &scene.servers[..2] {
                assert_eq!(server.get("r").unwrap(), Some(labelled(&token)), "{cut:?}");
                let left = pttl(server, "r");
                assert!((1..=10_000).contains(&left), "{left}");
            }
            assert_eq!(scene.locker.flush(ms(50)), 1, "it is owed to two nodes");
            scene.mend(&token);
        }
    }
}

#[test]
fn t7_truncated_request_is_unknown_and_still_released() {
    for cut in [Cut::Fin, Cut::Rst] {
        let scene = Broken::start();
        let token = scene.fail(TTL, |up, _| {
            Plan::up(Flow { cut_after: Some((up + 20, cut)), ..Flow::default() })
        });
        assert_eq!(calls(&scene.servers[0], "set"), 0, "it came only in part");
        scene.mend(&token);
    }
}

/// A server can still execute a command after its connection is reset.
#[test]
fn t7_a_set_that_is_followed_by_a_reset_is_executed_and_released() {
    for cut in [Cut::Fin, Cut::Rst] {
        let scene = Broken::start();
        // Hold back the replies, so that the connection breaks before they arrive.
        let token = scene.fail(TTL, |up, down| Plan {
            up: Flow { cut_after: Some((up + scene.set_bytes, cut)), ..Flow::default() },
            down: Flow { stall_after: Some(down), ..Flow::default() },
            ..Plan::default()
        });
        for server in &scene.servers[..2] {
            eventually("it is executed", || calls(server, "set") == 1);
            assert_eq!(server.get("r").unwrap(), Some(labelled(&token)), "{cut:?}");
        }
        scene.mend(&token);
    }
}

#[test]
fn t7_unreleased_key_expires_with_its_ttl() {
    let scene = Broken::start();
    let token = scene.fail(secs(3), |_, down| {
        Plan::down(Flow { cut_after: Some((down, Cut::Rst)), ..Flow::default() })
    });
    for server in &scene.servers[..2] {
        let left = pttl(server, "r");
        assert!((1..=3000).contains(&left), "{left}");
        assert_eq!(server.get("r").unwrap(), Some(labelled(&token)));
    }
    eventually("they are over", || values(&scene.servers, "r") == [None, None, None]);
    assert_eq!([0, 1].map(|node: usize| releases(&scene.servers[node])), [0, 0]);
    scene.mend(&token);
}

// T9: a peer that has vanished.

/// Three servers on separate IP addresses that simulate hosts.
struct Hosts {
    servers: Servers,
}

impl Hosts {
    const ADDRESSES: [&'static str; 3] = ["10.9.0.1", "10.9.0.2", "10.9.0.3"];

    fn start() -> Self {
        for address in Self::ADDRESSES {
            ip(&format!("address add {address}/32 dev lo"));
        }
        let anywhere = Server::builder().config("bind", "0.0.0.0").config("protected-mode", "no");
        Self { servers: Servers::start_each(3, anywhere).unwrap() }
    }

    fn urls(&self) -> impl Iterator<Item = String> {
        let hosts = self.servers.iter().zip(Self::ADDRESSES);
        hosts.map(|(server, address)| format!("redis://{address}:{}", server.port()))
    }

    /// Drops all packets to and from the host.
    fn vanish(&self, host: usize) {
        ip(&format!("address delete {}/32 dev lo", Self::ADDRESSES[host]));
        black_hole(Self::ADDRESSES[host]);
    }

    fn come_back(&self, host: usize) {
        undo_black_hole(Self::ADDRESSES[host]);
        ip(&format!("address add {}/32 dev lo", Self::ADDRESSES[host]));
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_t9_vanished_node_times_out_and_reconnects() {
    in_namespace(|| {
        let hosts = Hosts::start();
        let builder = with_ttl().nodes(hosts.urls()).node_timeout(secs(4));
        let locker = all_vote(builder.connect_local().unwrap(), &hosts.servers);
        hosts.vanish(0);
        let attempt = pair(&locker);
        assert_eq!(said(&attempt), ["not waited for", "granted", "granted"]);
        assert!(attempt.elapsed() < secs(3), "{attempt}");
        eventually("it is given up", || said(&pair(&locker))[0] == "not sent: timed out");
        hosts.come_back(0);
        comes_to_rest(&locker, &hosts.servers);
        all_grant(&locker);
        assert_eq!(locker.reply_counts().1, 0);
    });
}

/// The hosts crash while the connections are idle, and come back before the next acquire.
#[test]
#[ignore = "long: `make test-all`"]
fn long_t9_first_acquire_succeeds_after_idle_connections_die() {
    in_namespace(|| {
        let hosts = Hosts::start();
        let locker = unhurried().nodes(hosts.urls()).connect_local().unwrap();
        let locker = all_vote(locker, &hosts.servers);
        for (host, server) in hosts.servers.iter().enumerate() {
            hosts.vanish(host);
            // The client does not see this disconnect.
            server.command(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).unwrap();
        }
        let started = Instant::now();
        let idle = |server: &Server| connections_to(server.port(), "01").len();
        while hosts.servers.iter().map(idle).sum::<usize>() > 0 {
            assert!(started.elapsed() < secs(120), "the system keeps them for ever");
            std::thread::sleep(ms(50));
        }
        (0..3).for_each(|host| hosts.come_back(host));
        assert!(pair(&locker).granted() >= 2);
        comes_to_rest(&locker, &hosts.servers);
    });
}

// T10, T11: loss in one direction.

#[test]
fn t10_lost_requests_time_out() {
    let (servers, proxies, locker) = behind_proxies(3, with_ttl().node_timeout(secs(1)));
    reset_calls(&servers);
    let lost = Plan::up(Flow { swallow: true, ..Flow::default() });
    proxies[0].set_live(lost.clone());
    assert_eq!(said(&pair(&locker)), ["not waited for", "granted", "granted"]);
    proxies[1].set_live(lost);
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    assert!(matches!(attempt.votes().nth(1).unwrap().1, Vote::Unknown(NodeError::Timeout)));
    assert_eq!([0, 1].map(|node: usize| calls(&servers[node], "set")), [0, 1]);
    // Restore only new connections, because a TCP stream cannot continue after lost bytes.
    for proxy in &proxies[..2] {
        proxy.set(Plan::default());
    }
    comes_to_rest(&locker, &servers);
    all_grant(&locker);
    assert_eq!(locker.reply_counts().1, 0);
}

#[test]
fn t11_lost_replies_leave_no_keys() {
    let (servers, proxies, locker) =
        behind_proxies(3, with_ttl().node_timeout(secs(1)).connect_timeout(secs(4)));
    reset_calls(&servers);
    for proxy in &proxies[..2] {
        proxy.set_live(Plan::down(Flow { swallow: true, ..Flow::default() }));
    }
    let attempt = no_quorum(locker.lock("r").try_acquire().unwrap_err());
    let unknown = "timed out after sending";
    assert_eq!(said(&attempt), [unknown, unknown, "granted"]);
    let text = attempt.to_string();
    for proxy in &proxies[..2] {
        let name = format!("127.0.0.1:{}", proxy.port());
        assert!(text.contains(&format!("; {name}: {unknown}")), "{text}");
    }
    // The servers run the SET and the release although no reply arrives.
    for server in &servers[..2] {
        eventually("it is released", || deletes(server) == 1);
        assert_eq!((calls(server, "set"), releases(server)), (1, 1));
        assert_eq!(server.get("r").unwrap(), None);
    }
    assert_eq!(locker.flush(ms(1)), 1, "as far as we know it may be there");
    for proxy in &proxies[..2] {
        proxy.set(Plan::default());
    }
    comes_to_rest(&locker, &servers);
    assert_eq!(locker.reply_counts().1, 0);
}

// T12: commands that run after the client has given up or exited.

/// The release must be sent before the connection is closed, even if the node timeout equals the
/// connect timeout.
#[test]
fn t12_set_that_runs_after_the_client_left_is_released() {
    for node_timeout in [ms(500), secs(1)] {
        let servers = Servers::start(3).unwrap();
        let builder = with_ttl().node_timeout(node_timeout).connect_timeout(secs(1));
        let locker = connected_by(builder, &servers);
        reset_calls(&servers);
        servers[0].pause().unwrap();
        servers[1].pause().unwrap();
        let attempt = no_quorum(locker.lock("r").ttl(secs(3600)).try_acquire().unwrap_err());
        let unknown = "timed out after sending";
        assert_eq!(said(&attempt), [unknown, unknown, "granted"]);
        drop(locker);
        for server in &servers[..2] {
            server.resume().unwrap();
            eventually("the SET has run", || calls(server, "set") == 1);
            eventually("it is released", || server.get("r").unwrap().is_none());
            assert_eq!((releases(server), deletes(server)), (1, 1));
        }
    }
}

// T13: a release that may overtake its SET.

/// Returns how much one handshake adds to [`releases`]. The probe for a missing script fails, and
/// counts only if the server does not report failures.
fn probes_among_releases(server: &Server) -> u64 {
    let reports_failures = info(server, "commandstats").contains("failed_calls");
    let mut scripts = 0;
    for script in Script::ALL {
        let digest = script.digest().escape_ascii().to_string();
        let exists = server.command(&["SCRIPT", "EXISTS", &digest]).unwrap();
        scripts +=
            u64::from(!reports_failures || exists == Answer::Array(vec![Answer::Integer(1)]));
    }
    handshake_passes(server) * (scripts + 1)
}

/// The network delivers the SET and its release long after the client closed the connection. A copy
/// of the release has already arrived, too early, on a new connection.
#[test]
fn t13_set_delivered_after_a_reconnect_is_released() {
    let builder = with_ttl().node_timeout(ms(500)).connect_timeout(secs(1));
    let (servers, proxies, locker) = behind_proxies(1, builder);
    reset_calls(&servers);
    proxies[0].set_live(Plan::up(Flow { delay: secs(4), ..Flow::default() }));
    proxies[0].set(Plan::default());
    let attempt = no_quorum(locker.lock("r").ttl(secs(3600)).try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending"]);
    eventually("the release is answered on another connection", || locker.flush(ms(50)) == 0);
    // The release count includes the handshake's probes.
    let (passes, probes) = (handshake_passes(&servers[0]), probes_among_releases(&servers[0]));
    assert_eq!((calls(&servers[0], "set"), releases(&servers[0])), (0, probes + 1));
    eventually("the first connection's commands arrive", || releases(&servers[0]) == probes + 2);
    // The early release deleted nothing.
    assert_eq!((calls(&servers[0], "set"), deletes(&servers[0])), (1, passes + 1));
    assert_eq!(servers[0].get("r").unwrap(), None, "an hour before its ttl");
    let sent = asked(&proxies[0], "r");
    let token = sent[0][0].1.clone();
    assert_eq!(sent[0], [(SET, token.clone()), (RELEASE, token.clone())]);
    assert_eq!(sent[1], [(RELEASE, token)]);
}

/// The worst case: the SET arrives after every release. No client holds the lock, and the key
/// blocks others until it expires.
#[test]
fn t13_set_delivered_after_every_release_expires_with_its_ttl() {
    let builder = with_ttl().node_timeout(ms(500)).connect_timeout(secs(1));
    let (servers, proxies, locker) = behind_proxies(1, builder);
    locker.await_nudges();
    let before = proxies[0].sent()[0].len();
    locker.lock("r").ttl(secs(3)).try_acquire().unwrap().release().unwrap();
    let set_bytes = command_len(&proxies[0].sent()[0][before..]);
    assert_eq!(locker.flush(secs(5)), 0);
    locker.await_nudges();
    reset_calls(&servers);
    let cut_after = Some((proxies[0].sent()[0].len() + set_bytes, Cut::Rst));
    proxies[0].set_live(Plan::up(Flow { delay: secs(4), cut_after, ..Flow::default() }));
    proxies[0].set(Plan::default());
    let attempt = no_quorum(locker.lock("r").ttl(secs(3)).try_acquire().unwrap_err());
    assert_eq!(said(&attempt), ["timed out after sending"]);
    eventually("the release is answered on another connection", || locker.flush(ms(50)) == 0);
    eventually("the SET arrives", || calls(&servers[0], "set") == 1);
    let left = pttl(&servers[0], "r");
    assert!((1..=3000).contains(&left), "{left}");
    // The count includes the handshake's probes.
    let probes = probes_among_releases(&servers[0]);
    assert_eq!(releases(&servers[0]), probes + 1, "nothing comes behind it");
    locker.lock("r").try_acquire().unwrap_err();
    drop(locker.lock("r").timeout(secs(10)).acquire().unwrap());
    assert_eq!(locker.reply_counts().1, 0);
}
