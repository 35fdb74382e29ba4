//! Simulates lockers that contend for locks, and checks their progress against the clock.
//!
//! Unlike the main schedules, these have exact clocks and lose no message, so that every delay has
//! a known cause and a bound. [`scenes`] draws the callers and the faults: stopped processes, full
//! or stalled nodes, slow links and a lasting lag. The nodes are in-memory servers.
//!
//! The [`oracle`] checks that a timeout comes at its deadline, that a free lock is taken promptly,
//! that no waiter is overtaken for long, and that timeouts on one lock do not delay requests for
//! another. It also checks exclusion, ties, the wanted signal, recovery, and what idle lockers send
//! and leave behind.
//!
//! It judges what the callers see, but looks further to explain a delay or an overtake. It finds
//! the tokens of stopped processes in the nodes' keys, follows watches and leaves on the wire, and
//! asks each engine for the tickets of its requests.
//!
//! Throughout, `p` is the index of a process, `c` of a caller, `n` of a node, `l` of a connection
//! and `k` of a key. Times are in nanoseconds.
//!
//! `PROGRESS=… make replay` replays one schedule with a trace.

mod caller;
mod delays;
mod node;
mod oracle;
pub mod overload;
pub mod patient;
pub mod placeholder;
mod plan;
pub mod pools;
mod process;
pub mod rejoin;
mod saturation;
mod scenes;
pub mod slow_link;
pub mod surge;
mod world;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use oracle::Violation;
use scenes::Scene;
use test_support::watchdog::watch;
use world::World;

use crate::sim::{Stop, fresh, number, world::CACHING};

/// Runs one schedule, and returns the number of locks that were granted.
pub fn run(seed: u64, traced: bool) -> Result<u64, Violation> {
    World::new(seed, traced).run()
}

/// Runs one schedule. If it fails or hangs, reports the command that replays it.
fn hold(seed: u64) -> u64 {
    let replay = format!("PROGRESS={seed} make replay");
    let result = watch(HANG, replay.clone(), || std::panic::catch_unwind(|| run(seed, false)));
    match result {
        Ok(Ok(grants)) => grants,
        Ok(Err(violation)) => panic!("{violation}\n{replay}"),
        Err(_) => panic!("a panic\n{replay}"),
    }
}

#[test]
fn every_scene_makes_progress() {
    for seed in 0..Scene::CYCLE {
        assert!(hold(seed) > 0, "nothing is granted in schedule {seed}");
    }
}

#[test]
fn every_scene_makes_progress_beside_caches() {
    let seeds = (CACHING..CACHING + Scene::CYCLE).filter(|seed| Scene::of(*seed) != Scene::Steady);
    seeds.for_each(|seed| assert!(hold(seed) > 0, "nothing is granted in schedule {seed}"));
}

/// Each fault of these scenes needs several draws to coincide, so one cycle rarely has it.
#[test]
fn waits_keep_their_times() {
    let is_timed = |seed: &u64| matches!(Scene::of(*seed), Scene::Hiccup | Scene::Standby);
    for seed in (0..20 * Scene::CYCLE).filter(is_timed) {
        hold(seed);
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_fixed_and_fresh_schedules_make_progress() {
    let seeds = [0, CACHING, fresh()].into_iter().flat_map(|first| first..first + 1000);
    let grants: u64 = seeds.map(hold).sum();
    assert!(grants > 20_000, "only {grants} locks were granted");
}

/// Runs fresh schedules on all cores for `make soak`: `SCHEDULES` of them, or for `SECONDS`.
#[test]
#[ignore = "runs for SCHEDULES or SECONDS: `make soak`"]
fn soak() {
    let (schedules, seconds) = (number("SCHEDULES"), number("SECONDS"));
    assert!(schedules.or(seconds).is_some(), "set SCHEDULES or SECONDS");
    let (started, first) = (Instant::now(), fresh());
    let [next, count, grants] = [0; 3].map(AtomicU64::new);
    let work = || {
        let _stop = Stop(&next);
        while seconds.is_none_or(|limit| started.elapsed().as_secs() < limit) {
            let i = next.fetch_add(1, Ordering::Relaxed);
            if i >= schedules.unwrap_or(u64::MAX / 2) {
                break;
            }
            let caching = if i % 3 == 0 { CACHING } else { 0 };
            grants.fetch_add(hold(first + i + caching), Ordering::Relaxed);
            count.fetch_add(1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        (0..cores).for_each(|_| drop(scope.spawn(work)));
    });
    let (count, grants) = (count.into_inner(), grants.into_inner());
    let rate = count as f64 / started.elapsed().as_secs_f64();
    println!("{count} progress schedules from seed {first}, {grants} locks, {rate:.0} schedules/s");
    println!("no violation");
}

/// The real time after which a schedule counts as hung. Most take milliseconds.
const HANG: Duration = Duration::from_secs(120);
