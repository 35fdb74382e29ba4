//! Lazy and async startup of a `Locker`, and async shutdown.

use std::time::{Duration, Instant};

use quorlock::{
    AcquireError, Builder, CloseError, ConnectError, Locker, RestartGuard, ShardedLocker,
    testing::{Data, Servers},
};
use test_support::{
    block_on, eventually, ms, no_quorum,
    proxy::{Plan, Proxy},
    said, secs, unhurried, values,
};

fn lazily(builder: Builder, servers: &Servers) -> Locker {
    builder.nodes(servers.tcp_urls()).connect_lazily().unwrap()
}

#[test]
fn lazy_locker_becomes_ready_when_its_nodes_start() {
    let mut servers = Servers::start(3).unwrap();
    (0..3).for_each(|i| servers[i].kill().unwrap());
    let locker = lazily(Builder::new().restart_guard(RestartGuard::Off), &servers);
    let error = locker.lock("r").timeout(ms(200)).acquire().unwrap_err();
    let refused = |said: &String| said.contains("Connection refused");
    assert!(said(error.attempt().unwrap()).iter().all(refused), "{error}");
    let ConnectError::NoQuorum(attempt) = locker.ready(ms(200)).unwrap_err() else { panic!() };
    assert!(said(&attempt).iter().all(refused), "{attempt}");
    // By then the reconnect backoff has reached its maximum.
    std::thread::sleep(ms(1500));
    let waiter = locker.lock("r").timeout(secs(60)).acquire_async();
    let ready = locker.ready_async(secs(60));
    (0..2).for_each(|i| servers[i].restart(Data::Wipe).unwrap());
    let up = Instant::now();
    block_on(ready).unwrap();
    println!("ready {:?} after the quorum", up.elapsed());
    block_on(waiter).unwrap().release().unwrap();
    locker.ready(Duration::ZERO).unwrap();
}

#[test]
fn first_acquire_after_a_lazy_connect_succeeds() {
    let servers = Servers::start(3).unwrap();
    for _ in 0..20 {
        let locker = lazily(unhurried(), &servers);
        locker.lock("r").try_acquire().unwrap().release().unwrap();
    }
}

#[test]
fn acquire_while_connecting_reports_the_state_of_each_node() {
    let servers = Servers::start(1).unwrap();
    let proxy = Proxy::start(servers[0].tcp_url()).unwrap();
    proxy.set(Plan::silent());
    let urls = [servers[0].tcp_url(), proxy.url(), "redis://no-such-host.invalid".into()];
    let builder = Builder::new().nodes(urls).connect_timeout(secs(60)).node_timeout(secs(1));
    let locker = builder.connect_lazily().unwrap();
    eventually("the name was looked up", || locker.stats().unwrap().nodes[2].last_error.is_some());
    let said = said(&no_quorum(locker.lock("r").try_acquire().unwrap_err()));
    assert_eq!((&*said[0], &*said[1]), ("granted", "not sent: still connecting"));
    assert!(said[2].starts_with("not sent: "), "{said:?}");
}

#[test]
fn connect_flush_and_close_have_async_variants() {
    let servers = Servers::start(3).unwrap();
    let locker = block_on(unhurried().nodes(servers.tcp_urls()).connect_async()).unwrap();
    let lock = || locker.lock("r").ttl(secs(60)).try_acquire().unwrap();
    drop(lock());
    assert_eq!(block_on(locker.flush_async(secs(60))), 0);
    assert_eq!(values(&servers, "r"), [None, None, None]);
    let guard = lock();
    eventually("all have it", || values(&servers, "r").iter().all(Option::is_some));
    servers[..2].iter().for_each(|server| server.pause().unwrap());
    drop(guard);
    assert_eq!(block_on(locker.flush_async(ms(50))), 1);
    let unconfirmed = block_on(locker.clone().close_async(ms(50)));
    assert_eq!(unconfirmed, Err(CloseError::Unconfirmed { releases: 1 }));
    servers[..2].iter().for_each(|server| server.resume().unwrap());
    assert_eq!(block_on(locker.clone().close_async(secs(60))), Err(CloseError::Closed));
    assert!(matches!(block_on(locker.ready_async(secs(60))), Err(ConnectError::Closed)));
}

#[test]
fn close_fails_callers_that_wait_for_nodes() {
    let locker = Builder::new().node("unix:/no/such/socket").connect_lazily().unwrap();
    let (ready, waiter) =
        (locker.ready_async(secs(600)), locker.lock("r").timeout(secs(600)).acquire_async());
    locker.close(secs(60)).unwrap();
    assert!(matches!(block_on(ready), Err(ConnectError::Closed)));
    assert!(matches!(block_on(waiter), Err(AcquireError::Closed)));
}

#[test]
fn sharded_locker_supports_lazy_and_async_startup_and_shutdown() {
    let (first, mut second) = (Servers::start(1).unwrap(), Servers::start(1).unwrap());
    let builder = ShardedLocker::builder()
        .settings(unhurried().connect_timeout(secs(1)).restart_guard(RestartGuard::Off))
        .group("a", first.tcp_urls())
        .group("b", second.tcp_urls());
    second[0].kill().unwrap();
    let locker = builder.clone().connect_lazily().unwrap();
    for error in [
        builder.clone().connect().unwrap_err(),
        block_on(builder.clone().connect_async()).unwrap_err(),
        locker.ready(ms(100)).unwrap_err(),
    ] {
        assert!(matches!(&error, ConnectError::Group { group, .. } if **group == *"b"), "{error}");
    }
    second[0].restart(Data::Wipe).unwrap();
    block_on(locker.ready_async(secs(60))).unwrap();
    let connected = block_on(builder.connect_async()).unwrap();
    drop(connected.lock("r").try_acquire().unwrap());
    assert_eq!(block_on(connected.flush_async(secs(60))), 0);
    assert_eq!(block_on(connected.clone().close_async(secs(60))), Ok(()));
    assert_eq!(block_on(connected.close_async(secs(60))), Err(CloseError::Closed));
}
