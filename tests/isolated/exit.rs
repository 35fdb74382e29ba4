//! Checks that a process that drops its guards and exits leaves no keys, even if its locker is
//! never dropped.
//!
//! This test has its own `main`, because it must control how the process ends. It runs itself as a
//! child process for each scenario in `ENDS`.
#![allow(clippy::unwrap_used)] // a test, though no function is marked as one

use std::{
    env,
    process::{Command, exit},
    sync::{OnceLock, mpsc},
    thread,
    time::Duration,
};

use libtest_mimic::{Arguments, Trial};
use quorlock::{Builder, Locker, testing::Servers};

const ENDS: [&str; 9] = [
    "a_worker_that_connects",
    "a_worker_that_connects_with_a_cache",
    "a_parked_worker_that_connects_with_a_cache",
    "a_static_locker_with_a_cache",
    "a_local_locker",
    "a_locker",
    "a_static_locker",
    "a_static_locker_and_an_exit",
    "a_static_locker_in_another_thread",
];

fn main() {
    if let (Ok(end), Ok(nodes)) = (env::var(END), env::var(NODES)) {
        // The timeouts are long enough for any loaded machine.
        let patience = Duration::from_secs(60);
        let builder = Builder::new().connect_timeout(patience).node_timeout(patience);
        return live(&end, builder.nodes(nodes.split(',')).ttl(10 * patience).linger(patience));
    }
    let trials = ENDS.into_iter().flat_map(|end| {
        let long = trial(format!("long_{end}"), end, 20).with_ignored_flag(true);
        [trial(end.into(), end, 2), long]
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit();
}

/// Returns a test that runs `runs` processes, and checks that none of them leaves a key behind.
fn trial(name: String, end: &'static str, runs: usize) -> Trial {
    Trial::test(name, move || {
        let servers = Servers::start(3)?;
        for run in 1..=runs {
            let mut again = Command::new(env::current_exe()?);
            again.env(END, end).env(NODES, servers.tcp_urls().join(","));
            assert!(again.status()?.success());
            for server in servers.iter() {
                assert_eq!(test_support::keys(server), [""; 0], "left by run {run}");
            }
        }
        Ok(())
    })
}

/// Runs the scenario `end` in the child process.
fn live(end: &str, builder: Builder) {
    static LOCKER: OnceLock<Locker> = OnceLock::new();
    if end == "a_local_locker" {
        let locker = builder.connect_local().unwrap();
        return drop_many(|resource| locker.lock(resource).try_acquire().unwrap());
    }
    let idle = if end.ends_with("cache") { Duration::MAX } else { Duration::ZERO };
    let connect = move || builder.lease_cache(idle).connect().unwrap();
    let work = |locker: &Locker| drop_many(|resource| locker.lock(resource).try_acquire().unwrap());
    if end.starts_with("a_worker") {
        return thread::spawn(move || work(LOCKER.get_or_init(connect))).join().unwrap();
    }
    let locker =
        if end.starts_with("a_parked_worker") { on_parked_thread(connect) } else { connect() };
    if end == "a_locker" {
        return work(&locker);
    }
    let locker = LOCKER.get_or_init(|| locker);
    match end {
        "a_static_locker_in_another_thread" => thread::spawn(move || work(locker)).join().unwrap(),
        "a_static_locker_and_an_exit" => {
            work(locker);
            exit(0);
        }
        _ => work(locker),
    }
}

/// Calls `connect` on a thread that is still alive when the process exits.
fn on_parked_thread(connect: impl FnOnce() -> Locker + Send + 'static) -> Locker {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        sender.send(connect()).unwrap();
        loop {
            thread::park();
        }
    });
    receiver.recv().unwrap()
}

/// Acquires and drops more locks than a server reads releases at once. A server discards unread
/// commands if the connection is reset.
fn drop_many<G>(lock: impl Fn(&str) -> G) {
    let guards: Vec<_> = (0..200).map(|i| lock(&format!("r{i}"))).collect();
    drop(guards);
}

const END: &str = "QUORLOCK_TEST_END";
const NODES: &str = "QUORLOCK_TEST_NODES";
