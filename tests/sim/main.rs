//! The real engine in a simulated world: some clients, some nodes, and all time, bytes and faults from one seed.
//!
//! `SEED=… cargo test --test sim replay -- --nocapture` runs one schedule again and prints what happens in it.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // test code, outside of test functions
#![allow(missing_debug_implementations, unreachable_pub)] // nobody else's

mod client;
mod clock;
mod faults;
mod hunt;
mod link;
mod node;
mod oracle;
mod schedule;
mod slots;
mod tally;
mod transport;
#[path = "../support/watchdog.rs"]
mod watchdog;
mod wire;
mod world;

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use oracle::{Check, Violation};
use quorlock::testing::{model, random};
use schedule::Mode;
use tally::Tally;
use world::{COMPANY, World};

/// Most seeds are of sound schedules; some of those with fencing tokens, or with keys that nodes lose or others delete. There
/// are [others](COMPANY) with locks of all kinds.
fn mode(seed: u64) -> Mode {
    match seed % 8 {
        1 | 7 if seed >= COMPANY => Mode::Sound,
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

/// Runs one schedule. Panics with its seed if it goes wrong.
fn hold(seed: u64) -> Tally {
    let what = match std::panic::catch_unwind(|| run(mode(seed), seed, false)) {
        Ok((Ok(()), tally)) => return tally,
        Ok((Err(violation), _)) => violation.to_string(),
        Err(_) => "a panic".into(),
    };
    panic!("{what}\nSEED={seed} cargo test --release --test sim replay -- --nocapture");
}

fn hold_all(seeds: impl Iterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    seeds.for_each(|seed| tally.add(&hold(seed)));
    tally
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect(name))
}

/// A number that no run had before.
fn fresh() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos() as u64
}

#[test]
fn replay() {
    if let Some(seed) = number("SLOTS") {
        slots::run(seed, None, true).unwrap();
    }
    let Some(seed) = number("SEED") else {
        return;
    };
    let (result, tally) = run(mode(seed), seed, true);
    println!("{tally}");
    if let Err(violation) = result {
        panic!("{violation}");
    }
}

#[test]
fn fixed_seeds() {
    let tally = hold_all(0..SCHEDULES);
    println!("{tally}");
    tally.assert_enough_was_done(&IN_COMPANY);
}

/// Those who read, who write, who want several resources and who want a permit, and clients that know of none of that.
#[test]
fn fixed_seeds_of_company() {
    let tally = hold_all((COMPANY..).take(COMPANIES));
    println!("{tally}");
    tally.assert_enough_was_done(&["deletions", "handed_over", "keys_lost", "lost_refused"]);
}

/// What is counted has somebody who counts it: in some schedule each part of the statistics is no longer as it began.
#[test]
fn everything_is_counted() {
    let mut idle: Option<BTreeSet<String>> = None;
    for seed in 0..COUNTED {
        let mut world = World::new(mode(seed), seed, false);
        world.run().unwrap();
        for client in &world.clients {
            let shown = format!("{:#?}", client.engine.stats());
            let fields =
                shown.lines().filter_map(|line| line.trim().trim_end_matches(',').split_once(": "));
            let is_idle = |value: &str| ["0", "false", "None", "{}", "\"\""].contains(&value);
            let busy: BTreeSet<_> =
                fields.clone().filter(|(_, value)| !is_idle(value)).map(|field| field.0).collect();
            let all = fields.map(|field| field.0.to_owned());
            idle.get_or_insert_with(|| all.collect()).retain(|field| !busy.contains(&**field));
        }
    }
    // No node of the simulation throws keys away, has other keys than locks, shows a certificate, or refuses a login that is
    // not made anew by the end. For how long one stays away, and which server is its master, is added by the driver.
    let unknown = [
        "evicts",
        "login_error",
        "master",
        "not_locks",
        "sentinel_warning",
        "stale_certificates",
        "stays_away",
    ];
    assert_eq!(idle, Some(unknown.map(Into::into).into()));
}

/// Whose slots move all the time, and whose connections break.
#[test]
fn a_cluster_is_one_node() {
    let first = fresh();
    for seed in (0..CLUSTERS).chain([REPLACED_MASTER_ASKS]).chain(first..first + CLUSTERS) {
        if let Err(violation) = slots::run(seed, None, false) {
            panic!(
                "{violation}\nSLOTS={seed} cargo test --release --test sim replay -- --nocapture"
            );
        }
    }
}

#[test]
fn fresh_seeds() {
    let first = fresh();
    hold_all((first..).take(SCHEDULES as usize));
    hold_all((COMPANY + first..).take(COMPANIES));
}

/// Whatever is pending is cancelled at every step there is, one after another.
#[test]
fn cancelled_at_every_step() {
    for seed in (0..CANCELLED).chain([COMPANY]) {
        for step in 0.. {
            let (result, tally) = run(Mode::Cancel { step }, seed, false);
            if let Err(violation) = result {
                panic!("{violation}, seed {seed}, cancelled at step {step}");
            }
            if u64::from(step) > tally.steps {
                break;
            }
        }
    }
}

/// What is broken on purpose has to be seen: two holders at one time, within a number of schedules.
fn seen_within(schedules: u64, mode: Mode, first: u64) -> u64 {
    let sees = |seed| {
        let mut world = World::new(mode, seed, false);
        world.oracle.only = Some(Check::Exclusion);
        world.run().is_err()
    };
    (0..schedules).find(|seed| sees(first + *seed)).expect("two holders") + 1
}

#[test]
fn nodes_that_forget_make_two_holders() {
    for first in [0, COMPANY] {
        println!("seen in schedule {}", seen_within(5000, Mode::Amnesia, first));
    }
}

/// Runs all schedules where an assumption does not hold, and has them keep this one promise.
fn hold_this(mode: Mode, only: Check, first: u64) -> Tally {
    let mut tally = Tally::default();
    let count = if first == COMPANY { COMPANIES } else { SCHEDULES as usize };
    for seed in (first..).take(count) {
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

fn hold_among_the_forgetful(mode: Mode, only: Check, first: u64) -> Tally {
    let tally = hold_this(mode, only, first);
    assert!(tally.crashes_amnesia > tally.schedules / 4, "{tally}");
    tally
}

/// The same schedules, with clients that hold restarted nodes back.
#[test]
fn nodes_that_forget_make_no_two_holders_where_they_are_held_back() {
    // A lock whose nodes forget it is gone before its holder knows. Another may not have it until he does.
    for first in [0, COMPANY] {
        let tally = hold_among_the_forgetful(Mode::Guarded, Check::Exclusion, first);
        assert!(tally.acquired > tally.schedules, "{tally}");
    }
}

/// Fencing tokens rest on no time and no key that lasts.
#[test]
fn nodes_that_forget_make_no_token_twice() {
    let tally = hold_among_the_forgetful(Mode::FencedAmnesia, Check::Fencing, 0);
    assert!(tally.fenced > SCHEDULES, "{tally}");
}

#[test]
fn nodes_that_fail_over_make_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Unguarded, 0));
}

/// One that is cut off with some clients goes on voting beside the one that has taken its place.
#[test]
fn a_master_that_is_left_too_late_makes_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Divided, 0));
}

#[test]
fn nodes_that_fail_over_make_no_two_holders_where_they_are_held_back() {
    let tally = hold_this(Mode::FailedOver, Check::Exclusion, 0);
    assert!(tally.failovers > SCHEDULES && tally.heirs_votes > SCHEDULES / 8, "{tally}");
}

#[test]
fn nodes_that_fail_over_make_no_token_twice() {
    let tally = hold_this(Mode::FencedFailover, Check::Fencing, 0);
    assert!(tally.failovers > SCHEDULES && tally.fenced > SCHEDULES, "{tally}");
}

#[test]
fn clocks_that_run_apart_make_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Drift, 0));
}

/// A schedule is its seed, and nothing else.
#[test]
fn a_seed_replays_exactly() {
    for seed in (0..100).chain((COMPANY..).take(100)) {
        assert_eq!(run(mode(seed), seed, false).1, run(mode(seed), seed, false).1);
    }
}

/// As many schedules as there is time for, on all cores: `make soak`.
#[test]
#[ignore = "takes as long as it is told to"]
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
            // Eight in a row, as those are all modes.
            let company = if i / 8 % 4 == 0 { COMPANY } else { 0 };
            tally.add(&hold(first + i + company));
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

/// Ends a soak if it goes out of scope in a panic.
struct Stop<'a>(&'a AtomicU64);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.store(u64::MAX / 2, Ordering::Relaxed);
        }
    }
}

/// What is done only where locks are of all kinds.
const IN_COMPANY: [&str; 5] = ["downgrades", "parts", "permits", "several", "shared"];

const SCHEDULES: u64 = 2000;
/// Those take longer.
const COMPANIES: usize = 500;
const COUNTED: u64 = 400;
const CLUSTERS: u64 = 100;
/// A cluster schedule in which a replaced master that has a lock redirects a fenced acquire for it.
const REPLACED_MASTER_ASKS: u64 = 1_798_229_863_273_761_491;
const CANCELLED: u64 = 12;
