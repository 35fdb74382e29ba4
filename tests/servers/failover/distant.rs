//! Every node type and lock kind works with default node timeouts on servers 150 ms away.

use quorlock::{
    Builder, FindingKind,
    testing::{Proxy, Server},
};
use test_support::{
    cluster::Cluster, eventually, kinds::hold_every_kind, ms, proxy::Plan, secs, with_ttl,
};

use crate::failover::fleet::{sentinel, service_url};

fn far_from(server: &Server) -> Proxy {
    let proxy = Proxy::start(server.tcp_url()).unwrap();
    proxy.set(Plan::delay(ms(150)));
    proxy
}

fn builder(url: &str) -> Builder {
    with_ttl().node(url).connect_timeout(secs(20))
}

fn assert_locks_work(url: &str) {
    let locker = builder(url).connect().unwrap();
    for guard in hold_every_kind(&locker) {
        guard.extend(secs(10)).unwrap();
        guard.release().unwrap();
    }
    let lazy = builder(url).connect_lazily().unwrap();
    lazy.lock("lazy").timeout(secs(30)).acquire().unwrap().release().unwrap();
    let local = builder(url).connect_local().unwrap();
    local.lock("local").try_acquire().unwrap().release().unwrap();

    let findings = builder(url).inspect().unwrap().findings;
    assert!(findings.iter().all(|finding| finding.kind != FindingKind::Slow), "{findings:?}");

    let explicit = builder(url).node_timeout(ms(50)).connect().unwrap();
    let error = explicit.lock("explicit").try_acquire().unwrap_err().to_string();
    assert!(error.ends_with("raise node_timeout"), "{error}");
}

#[test]
fn distant_server_grants_locks() {
    let server = Server::start().unwrap();
    assert_locks_work(&far_from(&server).url());
}

#[test]
fn distant_sentinel_master_grants_locks() {
    let master = Server::start().unwrap();
    let (proxy, sentinel) = (far_from(&master), sentinel(Server::builder()).start().unwrap());
    let port = proxy.port().to_string();
    sentinel.command(&["SENTINEL", "MONITOR", "svc", "127.0.0.1", &port, "1"]).unwrap();
    assert_locks_work(&service_url(&[sentinel.port()]));
}

#[test]
fn distant_cluster_grants_locks() {
    let cluster = Cluster::start(2, &[]);
    let proxies: Vec<_> = cluster.servers.iter().map(far_from).collect();
    for (server, proxy) in cluster.servers.iter().zip(&proxies) {
        let port = proxy.port().to_string();
        server.command(&["CONFIG", "SET", "cluster-announce-port", &port]).unwrap();
    }
    let own_line = format!(":{}@", proxies[0].port());
    if !format!("{:?}", cluster.servers[0].command(&["CLUSTER", "NODES"])).contains(&own_line) {
        return println!("skipped: this server applies cluster-announce-port only at startup");
    }
    eventually("every server announces the proxies", || {
        cluster.servers.iter().all(|server| {
            let nodes = format!("{:?}", server.command(&["CLUSTER", "NODES"]).unwrap());
            proxies.iter().all(|proxy| nodes.contains(&format!(":{}@", proxy.port())))
        })
    });
    assert_locks_work(&format!("redis+cluster://127.0.0.1:{}", proxies[0].port()));
}

#[test]
fn local_locker_learns_the_distance_of_a_node_that_it_has_not_needed_before() {
    let mut servers = [(); 3].map(|()| Server::start().unwrap());
    let proxy = far_from(&servers[2]);
    let builder = builder(&proxy.url()).nodes(servers[..2].iter().map(Server::tcp_url));
    let locker = builder.connect_local().unwrap();
    servers[0].kill().unwrap();
    eventually("the distant node completes the quorum", || {
        std::thread::sleep(ms(200));
        locker.lock("r").try_acquire().is_ok()
    });
}
