//! Lazy and async startup of a `Locker`, its wait for a new server, and async shutdown.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use quorlock::{
    AcquireError, Builder, CloseError, ConnectError, Locker, NodeError, RestartGuard,
    ShardedLocker, Vote,
    testing::{Answer, Data, Server, ServerBuilder, Servers},
};
use test_support::{
    block_on, eager, eventually,
    fake::{Act, Command, Fake},
    features::reports_clock,
    guarded, info, ms, no_quorum,
    proxy::{Plan, Proxy},
    said, secs, size, unhurried, values,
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
    let builder = eager().nodes(urls).connect_timeout(secs(60)).node_timeout(secs(1));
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
    let locker = eager().node("unix:/no/such/socket").connect_lazily().unwrap();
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

/// Returns one number from the server's `INFO`.
fn reported(server: &Server, field: &str) -> u64 {
    let info = info(server, "server");
    let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

/// Returns `true` if the start-up quarantine of `server` would be over.
fn is_of_age(server: &Server) -> bool {
    reported(server, "uptime_in_seconds") >= 2
}

/// Runs `test` with new servers until it returns `true`. It returns `false` if the machine was too
/// slow to show the result.
#[track_caller]
fn with_young_server(builder: &ServerBuilder, mut test: impl FnMut(&Server) -> bool) {
    assert!((0..5).any(|_| test(&builder.clone().start().unwrap())), "every run was delayed");
}

/// Asserts that `connect` waits for a new server, and that it leaves the server usable and empty.
fn assert_waits_once(connect: impl Fn(Builder)) {
    with_young_server(&Server::builder(), |server| {
        let builder = guarded().node(server.tcp_url());
        let early = builder.clone().connect_lazily().unwrap();
        let Err(error) = early.lock("r").try_acquire() else {
            return false;
        };
        let attempt = no_quorum(error);
        let (_, vote) = attempt.votes().next().unwrap();
        assert!(matches!(vote, Vote::NotSent(NodeError::Restarted { .. })), "{attempt}");

        connect(builder.clone());
        assert!(is_of_age(server));
        let later = builder.connect_lazily().unwrap();
        // In whole seconds, the full quarantine can end later for the next locker.
        if !reports_clock(server) {
            later.ready(secs(60)).unwrap();
        }
        later.lock("r").try_acquire().unwrap().release().unwrap();
        assert_eq!(size(server), 0);
        true
    });
}

#[test]
fn connect_waits_once_for_a_new_server() {
    assert_waits_once(|builder| {
        builder.connect().unwrap().lock("r").try_acquire().unwrap().release().unwrap();
    });
}

#[test]
fn connect_local_waits_once_for_a_new_server() {
    assert_waits_once(|builder| {
        let locker = builder.connect_local().unwrap();
        locker.lock("r").ttl(secs(15)).try_acquire().unwrap().release().unwrap();
    });
}

#[test]
fn ready_waits_once_for_a_new_server() {
    assert_waits_once(|builder| {
        let locker = builder.connect_lazily().unwrap();
        locker.ready(secs(60)).unwrap();
        locker.lock("r").try_acquire().unwrap().release().unwrap();
    });
}

/// Asserts that a new server grants a lock to a locker of `settings` before it is of age.
#[track_caller]
fn assert_no_wait(server: &ServerBuilder, settings: &Builder) {
    with_young_server(server, |server| {
        let locker = settings.clone().node(server.tcp_url()).connect().unwrap();
        locker.lock("r").try_acquire().unwrap().release().unwrap();
        !is_of_age(server)
    });
}

#[test]
fn after_change_does_not_wait_for_a_new_server() {
    assert_no_wait(&Server::builder(), &unhurried().restart_guard(RestartGuard::AfterChange));
}

/// Starts a proxy that reports a constant `uptime`, or none.
fn with_uptime(server: &Arc<Server>, uptime: Option<u64>) -> Fake {
    let upstream = server.clone();
    let rewrite = move |line: &str| match line.split_once(':') {
        Some(("uptime_in_seconds", _)) => Some(format!("uptime_in_seconds:{}\r\n", uptime?)),
        _ => Some(format!("{line}\r\n")),
    };
    let decide = move |command: &Command| {
        if command[0] != b"INFO" {
            return Act::Forward;
        }
        let words: Vec<_> = command.iter().map(|word| std::str::from_utf8(word).unwrap()).collect();
        let Answer::Text(info) = upstream.command(&words).unwrap() else {
            return Act::Forward;
        };
        let info: String = info.lines().filter_map(rewrite).collect();
        Act::Reply(format!("${}\r\n{info}\r\n", info.len()).into())
    };
    Fake::start(server.tcp_url(), decide).unwrap()
}

/// Connects and takes a lock. Returns `true` if that has ended in the second of the clock in which
/// it began, which rules out a wait for the uptime to advance.
fn locks_within_one_second(proxy: &Fake) -> bool {
    let second = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let started = second();
    let locker = guarded().node(proxy.url()).connect().unwrap();
    locker.lock("r").try_acquire().unwrap().release().unwrap();
    second() == started
}

#[test]
fn service_without_an_uptime_causes_no_wait() {
    let server = Arc::new(Server::start().unwrap());
    let proxy = with_uptime(&server, None);
    assert!((0..10).any(|_| locks_within_one_second(&proxy)));
    assert_eq!(size(&server), 0);
}

#[test]
fn service_with_a_constant_uptime_delays_only_the_first_connection() {
    for uptime in [0, 1] {
        let server = Arc::new(Server::start().unwrap());
        let proxy = with_uptime(&server, Some(uptime));
        assert!(!locks_within_one_second(&proxy), "uptime {uptime}");
        assert!((0..10).any(|_| locks_within_one_second(&proxy)), "uptime {uptime}");
        assert_eq!(size(&server), 1, "only the record of the uptime {uptime} remains");
    }
}
