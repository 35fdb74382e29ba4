//! A fleet loses its connections to TLS servers that need many seconds for all the handshakes.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use quorlock::{KeepAlive, Locker, testing::Server};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use test_support::{eager, eventually, info, is_ready, ms, secs, send};

use super::deployment::Deployment;

const FLEET: usize = 300;

/// The number of clients that a throttled server can connect and grant a lock in a second.
const RATE: u32 = 35;

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_storm_ends_on_a_plain_node() {
    storm_ends(&Deployment::plain());
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_storm_ends_on_a_sentinel_service() {
    if let Some(node) = Deployment::sentinel(Server::port) {
        storm_ends(&node);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_alone_storm_ends_on_a_cluster() {
    storm_ends(&Deployment::cluster(3));
}

fn storm_ends(node: &Deployment) {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let before: Vec<_> = node.servers.iter().map(cpu_time).collect();
    let join = |number| {
        let builder = eager().node(node.url()).keep_alive(KeepAlive::default());
        let locker = builder.connect_lazily().unwrap();
        let guard = locker.lock(format!("held/{number}")).timeout(secs(60)).acquire().unwrap();
        (locker, guard)
    };
    let fleet: Vec<_> = (0..FLEET).map(join).collect();
    let connections: Vec<_> = node.servers.iter().map(connections_received).collect();

    let is_over = AtomicBool::new(false);
    let started = Instant::now();
    let served = thread::scope(|scope| {
        for (server, before) in node.servers.iter().zip(before) {
            let quota = (cpu_time(server) - before) / FLEET as u32 * RATE;
            let is_over = &is_over;
            scope.spawn(move || throttle(server, quota, is_over));
        }
        for server in &node.servers {
            // The reply could wait for the whole storm.
            send(server, &["CLIENT", "KILL", "USER", "default"]);
        }
        eventually("the fleet is disconnected", || {
            fleet.iter().any(|(locker, _)| !is_ready(locker))
        });
        let lock = |number, locker: &Locker| {
            locker.lock(format!("new/{number}")).timeout(secs(300)).acquire().is_ok()
        };
        let lockers = fleet.iter().map(|(locker, _)| locker).enumerate();
        let callers: Vec<_> = lockers.map(|(n, it)| scope.spawn(move || lock(n, it))).collect();
        let served = callers.into_iter().map(|it| it.join().unwrap()).filter(|it| *it).count();
        is_over.store(true, Ordering::SeqCst);
        served
    });
    println!("{served} lockers were served in {:.1?}", started.elapsed());
    assert_eq!(served, FLEET);
    for (server, before) in node.servers.iter().zip(connections) {
        let received = connections_received(server) - before;
        assert!(received <= FLEET * 2, "a server has finished {received} handshakes");
    }
}

/// Pauses `server` whenever it has used more CPU time than its `quota` for each second.
fn throttle(server: &Server, quota: Duration, is_over: &AtomicBool) {
    let mut allowed = cpu_time(server);
    let mut last = Instant::now();
    while !is_over.load(Ordering::SeqCst) {
        let used = cpu_time(server);
        allowed = (allowed + quota.mul_f64(last.elapsed().as_secs_f64())).min(used + quota / 10);
        last = Instant::now();
        if used < allowed { server.resume() } else { server.pause() }.unwrap();
        thread::sleep(ms(2));
    }
    server.resume().unwrap();
}

fn cpu_time(server: &Server) -> Duration {
    let stats = fs::read_to_string(format!("/proc/{}/schedstat", server.pid().unwrap())).unwrap();
    Duration::from_nanos(stats.split(' ').next().unwrap().parse().unwrap())
}

fn connections_received(server: &Server) -> usize {
    let stats = info(server, "stats");
    let count = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
    count.unwrap().parse().unwrap()
}
