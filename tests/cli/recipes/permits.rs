//! Tests the recipe "Several permits at once" of `src/manual/howto.md`.

use std::{
    process::Stdio,
    sync::atomic::{AtomicU32, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{AcquireError, Locker, testing::Servers};
use test_support::{child, eventually, ms, secs, unhurried};

use super::copies::gpus::{FORMS, Take};

const TTL: Duration = secs(3);
const PATIENCE: Duration = secs(60);

/// The variable that passes the nodes to a child process.
const NODES: &str = "QUORLOCK_TEST_NODES";

fn connect(urls: impl IntoIterator<Item: AsRef<str>>) -> Locker {
    unhurried().nodes(urls).ttl(TTL).connect().expect("a locker")
}

/// Runs `check` for both forms at the same time, each with two lockers on its own three nodes.
fn with_both_forms(check: fn([Locker; 2], Take)) {
    thread::scope(|scope| {
        for take in FORMS {
            scope.spawn(move || {
                let servers = Servers::start(3).expect("three servers");
                check([(); 2].map(|()| connect(servers.tcp_urls())), take);
            });
        }
    });
}

fn permits_taken(locker: &Locker) -> usize {
    locker.confirmed_holders("gpus").expect("a quorum").len()
}

/// All jobs keep asking until the last one has had its turns, so a large job never runs alone.
#[test]
fn jobs_of_all_sizes_take_turns_within_the_limit() {
    const SIZES: [u32; 8] = [1, 1, 1, 1, 3, 3, 3, 8];
    const TURNS: u32 = 10;

    for (nodes, take) in [1, 3].into_iter().flat_map(|nodes| FORMS.map(|take| (nodes, take))) {
        let servers = Servers::start(nodes).unwrap();
        let lockers = SIZES.map(|_| connect(servers.tcp_urls()));
        let turns = SIZES.map(|_| AtomicU32::new(0));
        let in_use = AtomicU32::new(0);
        let deadline = Instant::now() + PATIENCE;
        let run_job = |job: usize| {
            let size = SIZES[job];
            while turns.iter().any(|it| it.load(SeqCst) < TURNS) {
                assert!(Instant::now() < deadline, "a job starves: {turns:?}");
                let permits = take(&lockers[job], size, PATIENCE).unwrap();
                assert_eq!(permits.len().try_into(), Ok(size));
                let others = in_use.fetch_add(size, SeqCst);
                thread::sleep(ms(20));
                in_use.fetch_sub(size, SeqCst);
                assert!(others + size <= 8, "{size} permits were granted beside {others}");
                turns[job].fetch_add(1, SeqCst);
            }
        };
        thread::scope(|scope| {
            for job in 0..SIZES.len() {
                scope.spawn(move || run_job(job));
            }
        });
        let most = turns.iter().map(|it| it.load(SeqCst)).max().unwrap();
        assert!(most <= 2 * TURNS, "{nodes} nodes: {turns:?}");
    }
}

#[test]
fn job_keeps_the_gate_and_its_first_permits_beyond_their_ttl() {
    with_both_forms(|[first, second], take| {
        let running = take(&first, 6, PATIENCE).unwrap();
        let waiting = thread::spawn(move || take(&second, 3, PATIENCE).unwrap());
        eventually("the job has two permits", || permits_taken(&first) == 8);
        thread::sleep(TTL + ms(500));
        assert!(first.is_locked("gpus/gate").unwrap());
        drop(running);
        let permits = waiting.join().unwrap();
        assert_eq!(permits.iter().filter(|it| it.is_valid()).count(), 3);
        eventually("the gate is free", || !first.is_locked("gpus/gate").unwrap());
    });
}

/// Under overload, every job spends most of its timeout at the gate.
#[test]
fn wait_for_the_gate_leaves_time_for_the_permits() {
    with_both_forms(|[first, second], take| {
        let running = take(&first, 1, PATIENCE).unwrap();
        let gate = first.lock("gpus/gate").ttl(PATIENCE).acquire().unwrap();
        let waiting = thread::spawn(move || take(&second, 8, secs(5)).unwrap());
        thread::sleep(secs(3));
        drop(gate);
        thread::sleep(secs(3));
        drop(running);
        assert_eq!(waiting.join().unwrap().len(), 8);
    });
}

/// The TTL outlasts the test, so only a release can free the gate and the permits.
#[test]
fn timeout_releases_the_gate_and_the_first_permits() {
    for take in FORMS {
        let servers = Servers::start(3).unwrap();
        let builder = unhurried().nodes(servers.tcp_urls()).ttl(secs(600));
        let [first, second] = [(); 2].map(|()| builder.clone().connect().unwrap());
        let _running = take(&first, 6, PATIENCE).unwrap();
        let error = take(&second, 3, ms(500)).unwrap_err();
        assert!(matches!(error, AcquireError::DeadlineExceeded(_)), "{error}");
        assert_eq!(take(&first, 2, PATIENCE).unwrap().len(), 2);
    }
}

#[test]
fn job_that_dies_halfway_leaves_nothing_taken() {
    let [take, _] = FORMS;
    if child::is_child() {
        let locker = connect(std::env::var(NODES).unwrap().split(' '));
        let outcome = take(&locker, 3, PATIENCE);
        panic!("the job was not killed: {outcome:?}");
    }
    let servers = Servers::start(3).unwrap();
    let locker = connect(servers.tcp_urls());
    let running = take(&locker, 6, PATIENCE).unwrap();
    let mut command = child::again();
    command.env(NODES, servers.tcp_urls().join(" ")).stdout(Stdio::null());
    let mut job = command.spawn().unwrap();
    eventually("the job has two permits", || permits_taken(&locker) == 8);
    job.kill().unwrap();
    job.wait().unwrap();
    assert!(locker.is_locked("gpus/gate").unwrap());

    drop(running);
    assert_eq!(take(&locker, 8, PATIENCE).unwrap().len(), 8);
}
