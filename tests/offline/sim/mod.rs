//! Deterministic simulation: real engines run against simulated nodes, networks and clocks.
//!
//! A *schedule* is one run. Its seed determines the cluster size, the timing, the callers'
//! operations and the faults. An oracle observes all keys and traffic and checks the guarantees.
//! Each schedule ends by healing all faults and checking that locks work and no keys remain.
//!
//! Most schedules use the nodes' wait queues. In the others, some or all clients race for locks.
//!
//! Throughout, `c` is the index of a client, `n` of a node, `l` of a connection (link) and `t` of a
//! lock token.
//!
//! `SEED=… make replay` replays one schedule with a trace.

mod client;
mod clock;
mod endpoints;
mod faults;
mod link;
mod long;
mod mutation;
mod node;
mod oracle;
mod progress;
mod schedule;
mod slots;
mod store;
mod tally;
mod transport;
mod wire;
mod world;

use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use oracle::{Check, Violation};
use quorlock::testing::random;
use schedule::Mode;
use tally::Tally;
use test_support::model;
use world::{CACHING, COMPANY, STICKY, World};

/// Returns the mode of a seed. Most are `Sound`; the rest add fencing tokens, lost keys or deleted
/// keys. Seeds with the bit [`COMPANY`] use all lock kinds.
fn mode(seed: u64) -> Mode {
    match seed % 8 {
        1 | 7 if seed & COMPANY != 0 => Mode::Sound,
        1 => Mode::Repaired,
        3 | 5 => Mode::Fenced,
        7 => Mode::Deleted,
        _ => Mode::Sound,
    }
}

fn run(mode: Mode, seed: u64, traced: bool) -> (Result<(), Violation>, Tally) {
    let mut world = World::new(mode, seed, traced);
    let result = world.run();
    (result, world.tally)
}

/// Runs one schedule. On a violation, panics with the command that replays it.
fn hold(seed: u64) -> Tally {
    let what = match std::panic::catch_unwind(|| run(mode(seed), seed, false)) {
        Ok((Ok(()), tally)) => return tally,
        Ok((Err(violation), _)) => violation.to_string(),
        Err(_) => "a panic".into(),
    };
    panic!("{what}\nSEED={seed} make replay");
}

fn hold_all(seeds: impl Iterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    seeds.for_each(|seed| tally.add(&hold(seed)));
    tally
}

/// Runs schedules that break an assumption, and checks the one property that must still hold.
fn hold_only(mode: Mode, only: Check, seeds: impl Iterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let mut world = World::new(mode, seed, false);
        world.oracle.only = Some(only);
        if let Err(violation) = world.run() {
            panic!("{violation}, seed {seed}");
        }
        tally.add(&world.tally);
    }
    println!("{tally}");
    tally
}

/// Runs cluster schedules, and panics with the seed of the first that fails.
fn hold_clusters(seeds: impl Iterator<Item = u64>) {
    for seed in seeds {
        if let Err(violation) = slots::run(seed, None, false) {
            panic!("{violation}\nSLOTS={seed} make replay");
        }
    }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect(name))
}

/// Returns a seed that differs for each run.
fn fresh() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos() as u64
}

#[test]
#[ignore = "needs SEED, ENDPOINT, SLOTS, POOL or PROGRESS: `make replay`"]
fn replay() {
    if let Some(seed) = number("SLOTS") {
        return slots::run(seed, None, true).unwrap();
    }
    let pool = number("POOL").map(|seed| progress::pools::run(seed, true));
    if let Some(result) = pool.or_else(|| number("PROGRESS").map(|it| progress::run(it, true))) {
        let grants = result.unwrap_or_else(|violation| panic!("{violation}"));
        return println!("{grants} locks");
    }
    if let Some(seed) = number("ENDPOINT") {
        return run(endpoints::mode(seed), seed, true).0.unwrap();
    }
    let seed = number("SEED").expect("set SEED, ENDPOINT, SLOTS, POOL or PROGRESS");
    let (result, tally) = run(mode(seed), seed, true);
    println!("{tally}");
    if let Err(violation) = result {
        panic!("{violation}");
    }
}

#[test]
fn exclusive_locks() {
    let tally = hold_all(0..160);
    assert!(tally.acquired > tally.schedules && tally.extended > 0 && tally.fenced > 0, "{tally}");
    assert!(tally.queue_grants > 0 && tally.kept_waiting > 0, "{tally}");
    assert!(tally.starts_accepted > 0 && tally.alignments > 0, "{tally}");
    assert!(tally.counters_expired > 0, "{tally}");
    assert!(tally.write_backs > 0 && tally.defended > 0 && tally.flushed > 0, "{tally}");
    assert!(tally.notices > 0 && tally.prolonged > 0, "{tally}");
    assert!(tally.stopping_releases > 0 && tally.written_holds > 0, "{tally}");
}

#[test]
fn all_lock_kinds() {
    let tally = hold_all((COMPANY..).take(48));
    assert!(tally.permits > 0 && tally.several > 0 && tally.shared > 0, "{tally}");
    assert!(tally.claims > 0 && tally.members > 0, "{tally}");
}

#[test]
fn caching_and_watching_clients_among_others() {
    let tally = hold_all((CACHING..).take(80).chain((CACHING + COMPANY..).take(24)));
    assert!(tally.cache_hits > 0 && tally.wanted > 0, "{tally}");
}

#[test]
fn cache_hits_among_faults_and_rivals() {
    let tally = hold_all((STICKY..).take(96).chain((STICKY + COMPANY..).take(32)));
    assert!(tally.cache_hits > tally.schedules && tally.fenced > 0, "{tally}");
}

#[test]
fn restarts_and_failovers() {
    for (mode, check) in [
        (Mode::Guarded, Check::Exclusion),
        (Mode::MixedTtls, Check::Exclusion),
        (Mode::FencedAmnesia, Check::Fencing),
        (Mode::FailedOver, Check::Exclusion),
        (Mode::FencedFailover, Check::Fencing),
    ] {
        let tally = hold_only(mode, check, (0..20).chain((CACHING..).take(10)));
        assert!(tally.crashes_amnesia + tally.failovers > 0, "{tally}");
    }
}

#[test]
fn cluster_routing() {
    hold_clusters(0..8);
}

/// Runs fresh schedules on all cores for `make soak`: `SCHEDULES` of them, or for `SECONDS`.
#[test]
#[ignore = "runs for SCHEDULES or SECONDS: `make soak`"]
fn soak() {
    let schedules = number("SCHEDULES").unwrap_or(u64::MAX / 2);
    let seconds = number("SECONDS").map(Duration::from_secs);
    assert!(schedules < u64::MAX / 2 || seconds.is_some(), "SCHEDULES or SECONDS, please");
    let (begun, first, next) = (Instant::now(), fresh(), AtomicU64::new(0));
    let total = Mutex::new(Tally::default());
    let work = || {
        let mut tally = Tally::default();
        let _stop = Stop(&next);
        while seconds.is_none_or(|limit| begun.elapsed() < limit) {
            let i = next.fetch_add(1, Ordering::Relaxed);
            if i >= schedules {
                break;
            }
            // Switch every eight seeds, because eight consecutive seeds cover all modes.
            let company = if i / 8 % 4 == 0 { COMPANY } else { 0 };
            let caching = [CACHING, 0, STICKY, 0, 0][(i / 32 % 5) as usize];
            tally.add(&hold(first + i + company + caching));
        }
        total.lock().unwrap().add(&tally);
    };
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
        (0..cores).for_each(|_| drop(scope.spawn(work)));
    });
    let total = total.into_inner().unwrap();
    let rate = total.schedules as f64 / begun.elapsed().as_secs_f64();
    println!("{total}\nseeds from {first}, {rate:.0} schedules/s, no violation");
    total.assert_enough_was_done(&[]);
}

/// A guard that stops the other soak threads if its own thread panics.
struct Stop<'a>(&'a AtomicU64);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.store(u64::MAX / 2, Ordering::Relaxed);
        }
    }
}
