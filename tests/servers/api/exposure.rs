//! A new server's quarantine: its length, which depends on who can use the server, and its traffic.

use std::{
    os::unix::fs::symlink,
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Builder, NodeConfig, RestartGuard,
    testing::{Answer, Data, Proxy, Server, Servers},
};
use test_support::{
    child::in_namespace,
    cluster::Cluster,
    eventually,
    features::{CLIENT_INFO, lacks, require_replicas},
    guarded, info, is_ready, ms, secs,
};

/// Returns the remaining quarantine for a new locker. Its TTL calls for the longest one.
fn quarantine(builder: Builder) -> Duration {
    let locker = builder.ttl(secs(600)).connect_lazily().unwrap();
    eventually("it connects", || is_ready(&locker));
    locker.stats().unwrap().nodes[0].stays_away.unwrap_or_default()
}

#[track_caller]
fn assert_short(url: &str) {
    let left = quarantine(guarded().node(url));
    assert!(left <= secs(2), "{url}: {left:?}");
}

#[track_caller]
fn assert_full(url: &str) {
    let left = quarantine(guarded().node(url));
    assert!(left > secs(2), "{url}: {left:?}");
}

fn url(server: &Server, login: &str) -> String {
    format!("redis://{login}127.0.0.1:{}", server.port())
}

#[test]
fn direct_connection_to_a_loopback_server_has_the_short_quarantine() {
    let server = Server::builder().config("requirepass", "secret").start().unwrap();
    if lacks(&Server::start().unwrap(), CLIENT_INFO) {
        return;
    }
    assert_short(&url(&server, ":secret@"));
    let link = server.socket_path().with_extension("link");
    symlink(server.socket_path(), &link).unwrap();
    for path in [server.socket_path(), link] {
        assert_short(&format!("unix:{}?pass=secret", path.display()));
    }
}

#[test]
fn proxy_on_loopback_has_the_full_quarantine() {
    let server = Server::builder().start().unwrap();
    let proxy = Proxy::start(url(&server, "")).unwrap();
    assert_full(&format!("redis://127.0.0.1:{}", proxy.port()));
}

#[test]
fn server_that_hides_its_settings_has_the_full_quarantine() {
    for rule in ["-config", "-client"] {
        let server = Server::builder().start().unwrap();
        if lacks(&server, CLIENT_INFO) {
            return;
        }
        server.command(&["ACL", "SETUSER", "default", rule, "+client|getredir"]).unwrap();
        assert_full(&url(&server, ""));
    }
}

#[test]
fn server_that_accepts_other_machines_has_the_full_quarantine() {
    in_namespace(|| {
        let listening = Server::builder().config("bind", "0.0.0.0");
        let open = listening.clone().config("protected-mode", "no").start().unwrap();
        assert_full(&url(&open, ""));
        let with_password = listening.config("requirepass", "secret").start().unwrap();
        assert_full(&url(&with_password, ":secret@"));
    });
}

fn uptime(server: &Server) -> u64 {
    let info = info(server, "server");
    let value = info.lines().find_map(|line| line.strip_prefix("uptime_in_seconds:"));
    value.unwrap().parse().unwrap()
}

#[test]
fn short_quarantine_counts_from_the_first_write() {
    let server = Server::builder().config("min-replicas-to-write", "1").start().unwrap();
    if lacks(&server, CLIENT_INFO) {
        return;
    }
    let builder = guarded().node(url(&server, "")).ttl(secs(600));
    let early = builder.clone().connect_lazily().unwrap();
    eventually("it connects", || is_ready(&early));
    eventually("two seconds have passed", || uptime(&server) > 2);
    let refused_at = Instant::now();
    require_replicas(&server, "0");
    let late = builder.connect_lazily().unwrap();
    thread::scope(|scope| {
        for (name, locker) in [("early", &early), ("late", &late)] {
            scope.spawn(move || {
                locker.lock(name).acquire().unwrap().release().unwrap();
                // The server counts whole milliseconds.
                assert!(refused_at.elapsed() >= secs(2) - ms(1), "{name}");
            });
        }
    });
    assert_eq!(quarantine(guarded().node(url(&server, ""))), Duration::ZERO);
    assert!(uptime(&server) < 30, "the full quarantine has passed");
}

#[test]
fn short_quarantine_follows_a_slow_load() {
    if lacks(&Server::start().unwrap(), CLIENT_INFO) {
        return;
    }
    let slow = Server::builder().config("key-load-delay", "1000");
    let mut server = slow.config("loading-process-events-interval-bytes", "1024").start().unwrap();
    let fill = "for i = 1, 2100 do redis.call('SET', i, string.rep(i, 100)) end";
    server.command(&["EVAL", fill, "0"]).unwrap();
    server.command(&["SAVE"]).unwrap();
    // The test kit's own queries are refused during the load, as those of a holder would be.
    server.restart(Data::Keep).unwrap();
    let loaded_at = Instant::now();
    let locker = guarded().node(url(&server, "")).ttl(secs(600)).connect().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    assert!(loaded_at.elapsed() >= secs(2) - ms(1));
    assert!(uptime(&server) < 30, "the full quarantine has passed");
}

/// The server closes an idle connection, so a second one shows that the first was not in use.
#[test]
fn connection_stays_in_use_during_a_quarantine() {
    thread::scope(|scope| {
        for guard in [RestartGuard::AfterStart, RestartGuard::Always] {
            scope.spawn(move || {
                let server = Server::builder().config("timeout", "3").start().unwrap();
                let proxy = Proxy::start(url(&server, "")).unwrap();
                let builder = guarded().node(format!("redis://127.0.0.1:{}", proxy.port()));
                let locker = builder.restart_guard(guard).ttl(secs(7)).connect().unwrap();
                locker.lock("r").acquire().unwrap().release().unwrap();
                assert_eq!(proxy.connections(), 1, "{guard:?}");
            });
        }
    });
}

#[test]
fn connection_to_a_new_cluster_stays_in_use() {
    let cluster = Cluster::patient(&Server::builder().config("timeout", "3"), 1);
    let master = &cluster.servers[0];
    if lacks(master, CLIENT_INFO) {
        return;
    }
    // Without `CONFIG GET`, the quarantine outlasts the idle timeout.
    master.command(&["ACL", "SETUSER", "default", "-config"]).unwrap();
    let connections = || {
        let Answer::Text(list) = master.command(&["CLIENT", "LIST"]).unwrap() else { panic!() };
        let ours = list.lines().filter(|line| line.contains("name=quorlock"));
        ours.map(|line| line.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let locker = guarded().node(cluster.url_by(&[0])).ttl(secs(10)).connect_lazily().unwrap();
    eventually("it connects", || is_ready(&locker));
    let first = connections();
    locker.ready(secs(60)).unwrap();
    assert_eq!(connections(), first);
}

#[test]
fn urls_of_the_test_kit_skip_only_the_default_quarantine() {
    let servers = Servers::start(1).unwrap();
    let proxy = Proxy::start(&servers.tcp_urls()[0]).unwrap();
    let urls = [servers.tcp_urls(), servers.unix_urls(), servers.patient_urls(), vec![proxy.url()]];
    for url in urls.concat() {
        assert_eq!(quarantine(guarded().node(&url)), Duration::ZERO, "{url}");
        let strict = guarded().node(&url).restart_guard(RestartGuard::Always).ttl_max(secs(600));
        assert!(quarantine(strict) > secs(30), "{url}");
        assert_eq!(url.parse::<NodeConfig>().unwrap().to_string(), url);
    }
}
