//! `close` and `flush` while nodes are down: a quorum decides, and working nodes are waited for.

use std::time::Instant;

use quorlock::{
    Builder, CloseError, Locker, RestartGuard, ShardedLocker,
    testing::{Proxy, Servers},
};
use test_support::{
    all_have, connected_by, eager, eventually, is_ready, ms, secs, unhurried, values,
};

/// A wait for a failed node would last this long. No test measures anything shorter.
const TIMEOUT: std::time::Duration = secs(40);

fn builder() -> Builder {
    eager().node_timeout(secs(1)).ttl(secs(600))
}

fn connect(builder: Builder) -> Locker {
    let locker = builder.connect().unwrap();
    eventually("all are connected", || is_ready(&locker));
    locker
}

#[test]
fn failed_minority_neither_fails_nor_uses_up_a_close_or_flush() {
    let mut servers = Servers::start(5).unwrap();
    let shared = connect(builder().nodes(servers.tcp_urls()));
    let local = connected_by(builder(), &servers);
    let sharded = ShardedLocker::builder().settings(builder()).group("a", servers.tcp_urls());
    let sharded = sharded.connect().unwrap();
    let guards = (
        [shared.lock("plain"), shared.semaphore("permit", 2), sharded.lock("sharded")]
            .map(|request| request.acquire().unwrap()),
        local.lock("local").acquire().unwrap(),
    );
    let keys = ["plain", "permit", "sharded", "local"];
    keys.iter().for_each(|key| all_have(&servers, key));
    servers[3].kill().unwrap();
    servers[4].pause().unwrap();
    drop(guards);
    let started = Instant::now();
    assert_eq!(shared.flush(secs(4)), 0);
    assert_eq!(local.flush(secs(4)), 0);
    assert_eq!(sharded.close(secs(4)), Ok(()));
    assert_eq!(shared.close(TIMEOUT), Ok(()));
    assert!(started.elapsed() < TIMEOUT);
    keys.iter().for_each(|key| assert_eq!(values(&servers[..3], key), [None, None, None]));
}

#[test]
fn close_that_times_out_on_a_slow_minority_succeeds() {
    let servers = Servers::start(3).unwrap();
    let locker = connect(unhurried().nodes(servers.tcp_urls()));
    let guard = locker.lock("r").acquire().unwrap();
    servers[0].pause().unwrap();
    guard.release().unwrap();
    assert_eq!(locker.close(ms(50)), Ok(()));
}

#[test]
fn release_without_a_quorum_is_unconfirmed_until_the_lock_has_expired() {
    let mut servers = Servers::start(3).unwrap();
    let locker = connect(builder().nodes(servers.tcp_urls()));
    let long = locker.lock("long").acquire().unwrap();
    let [lost, short] = [("lost", ms(900)), ("short", secs(1))]
        .map(|(resource, ttl)| locker.lock(resource).ttl(ttl).acquire().unwrap());
    servers[..2].iter_mut().for_each(|server| server.kill().unwrap());
    drop(short);
    lost.lost_signal().wait();
    drop(lost);
    // The dead nodes keep the longer TTL.
    long.extend(secs(1)).unwrap_err();
    drop(long);
    assert_eq!(locker.close(ms(1500)), Err(CloseError::Unconfirmed { releases: 1 }));
}

#[test]
fn close_delivers_releases_to_a_node_that_is_back() {
    let servers = Servers::start(3).unwrap();
    let proxy = Proxy::start(servers[2].tcp_url()).unwrap();
    let urls = [servers[0].tcp_url(), servers[1].tcp_url(), proxy.url()];
    let locker = connect(unhurried().nodes(urls).restart_guard(RestartGuard::Off));
    let guard = locker.lock("r").ttl(secs(600)).acquire().unwrap();
    all_have(&servers, "r");
    proxy.refuse();
    proxy.cut_all();
    eventually("it is down", || !is_ready(&locker));
    guard.release().unwrap();
    // The backoff grows meanwhile.
    std::thread::sleep(ms(300));
    proxy.admit().unwrap();
    assert_eq!(locker.close(TIMEOUT), Ok(()));
    assert_eq!(values(&servers, "r"), [None, None, None]);
}
