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
use quorlock::testing::{model, random};
use schedule::Mode;
use tally::Tally;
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
    let tally = hold_all((0..160).chain([CLIENTS_ALTERNATE, WRONG_REPLY_TO_LEADER]));
    assert!(tally.acquired > tally.schedules && tally.extended > 0 && tally.fenced > 0, "{tally}");
    assert!(tally.queue_grants > 0 && tally.kept_waiting > 0, "{tally}");
    assert!(tally.starts_accepted > 0 && tally.alignments > 0, "{tally}");
    assert!(tally.counters_expired > 0, "{tally}");
}

#[test]
fn all_lock_kinds() {
    let seeds = (COMPANY..).take(48).chain(RELEASES_BEFORE_TRACKING);
    let tally = hold_all(seeds.chain([SEPARATION_DENIED]).chain(WRONG_REPLIES_TO_PROBES));
    assert!(tally.permits > 0 && tally.several > 0 && tally.shared > 0, "{tally}");
    assert!(tally.claims > 0 && tally.members > 0, "{tally}");
}

#[test]
fn lost_grant_and_extension_are_no_refusal() {
    hold(GRANT_AND_EXTENSION_LOST);
}

#[test]
fn detached_lease_removes_its_stamp_after_the_token_has_returned() {
    hold(STAMP_AFTER_RETURN);
}

#[test]
fn late_offer_is_released_after_the_token_has_returned() {
    hold(OFFER_AFTER_RETURN);
}

#[test]
fn node_that_is_repaired_while_the_lock_is_cached_votes_again() {
    hold(REPAIRED_IN_CACHE);
}

#[test]
fn rejected_withdrawal_leaves_no_key() {
    hold(GRANT_AFTER_LAST_REPLY);
}

#[test]
fn teardown_sees_a_try_that_fails_at_once() {
    hold(TRY_DURING_BACKOFF);
}

#[test]
fn detached_acquire_is_not_resent_after_the_release() {
    hold(ACQUIRE_AFTER_RETURN);
}

#[test]
fn interrupted_tie_does_not_start_again() {
    hold(TIE_INTERRUPTED);
}

#[test]
fn lock_that_no_quorum_can_watch_is_not_cached() {
    hold(DELETED_BEFORE_CACHING);
}

#[test]
fn interrupted_adoption_asks_every_node_again() {
    hold(ADOPTION_REPEATED);
    hold(ADOPTION_SUPERSEDED);
}

#[test]
fn reply_to_a_lost_lease_is_no_vote_on_its_adoption() {
    hold(LOST_AND_ADOPTED);
}

#[test]
fn adoption_amid_the_previous_owners_commands() {
    hold_all(ADOPTED_IN_FLIGHT.into_iter());
}

#[test]
fn previous_owner_removes_its_stamp_after_releasing_the_old_token() {
    hold(17_939_629_861_125_086_942);
}

#[test]
fn late_acquire_is_refused_after_the_token_has_returned() {
    hold(6_410_417_549_028_515_991);
}

#[test]
fn commit_may_follow_a_denial() {
    hold_all(DENIED_AND_STAMPED.into_iter());
}

#[test]
fn watch_of_a_deleted_key_keeps_a_slow_connection() {
    hold_all(UNTRACKED_SLOWLY.into_iter());
}

#[test]
fn try_that_leads_a_tie_pauses_the_cache() {
    hold_all(TRIES_IN_TIES.into_iter());
}

#[test]
fn caching_and_watching_clients_among_others() {
    // In these, a lock is released while too few of the nodes that it watches can notify.
    let unwatchable = [CACHING + 112, CACHING + 363];
    let tally =
        hold_all((CACHING..).take(80).chain((CACHING + COMPANY..).take(24)).chain(unwatchable));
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
    hold_clusters((0..8).chain([REPLACED_MASTER_ASKS]));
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

/// A cluster schedule in which a replaced master that has a lock redirects a fenced acquire for it.
const REPLACED_MASTER_ASKS: u64 = 1_798_229_863_273_761_491;

/// A schedule in which two clients alternate without a collision, so neither notices the waiter.
const CLIENTS_ALTERNATE: u64 = 1_798_316_552_381_500_476;

/// A schedule in which a tie's leader reads a wait queue, and gets a reply of the wrong type.
const WRONG_REPLY_TO_LEADER: u64 = 1_798_504_884_147_335_778;

/// Schedules in which the tests of the `TIME` and `EXISTS` permissions get an array of one number.
const WRONG_REPLIES_TO_PROBES: [u64; 2] = [6_410_334_431_018_310_219, 1_798_649_841_026_784_709];

/// Schedules in which a permit is released between a waiter's join and the start of its tracking.
const RELEASES_BEFORE_TRACKING: [u64; 2] = [6_410_058_859_127_925_496, 6_410_059_844_394_931_091];

/// A schedule in which a reader repeats a separation that one node has refused.
const SEPARATION_DENIED: u64 = 6_410_304_845_601_480_117;

/// Schedules in which a try meets a cached lock that the arbiter lacks.
const TRIES_IN_TIES: [u64; 2] = [13_327_833_218_281_614_432, 11_021_991_447_740_595_746];

/// A schedule in which one connection loses the replies to an acquire and its extension.
const GRANT_AND_EXTENSION_LOST: u64 = 1_798_623_102_270_118_783;

/// A schedule in which a client reads a stamp after it has passed on, adopted and released a lock.
const STAMP_AFTER_RETURN: u64 = 13_327_957_258_816_983_873;

/// A schedule in which a queue grants a token that its client has passed on, adopted and released.
const OFFER_AFTER_RETURN: u64 = 1_798_844_784_535_425_697;

/// A schedule in which one of five nodes joins a cached lock, and two others then lose its key.
const REPAIRED_IN_CACHE: u64 = 13_328_060_003_735_099_609;

/// A schedule in which a node rejects a `leave` with `READONLY`, and then grants that entry's token.
const GRANT_AFTER_LAST_REPLY: u64 = 13_328_066_737_634_854_213;

/// A schedule in which the only node is disconnected when the teardown makes a try.
const TRY_DURING_BACKOFF: u64 = 13_328_066_092_775_133_577;

/// A schedule in which `NOSCRIPT` arrives for a lock that was passed on, adopted and released.
const ACQUIRE_AFTER_RETURN: u64 = 13_328_070_885_211_341_025;

/// A schedule in which a connection closes during the third retry of a tie.
const TIE_INTERRUPTED: u64 = 6_410_417_581_459_801_245;

/// A schedule in which one node denies an adoption, and the connection to another closes.
const ADOPTION_REPEATED: u64 = 15_977;

/// A schedule in which a node grants an adoption, and its connection closes during the repeat.
const ADOPTION_SUPERSEDED: u64 = 6_410_440_423_514_646_882;

/// A schedule in which one node cannot notify, and a read finds the lock deleted on another.
const DELETED_BEFORE_CACHING: u64 = 13_327_969_689_822_390_463;

/// A schedule in which a client adopts its own lost lock while an extension is unanswered.
const LOST_AND_ADOPTED: u64 = 1_798_713_584_524_251_807;

/// Schedules in which the release of one resource, or an offer, is written after the token was
/// passed on.
const ADOPTED_IN_FLIGHT: [u64; 4] = [
    4_611_686_018_429_412_375,
    13_835_058_055_283_231_076,
    4_611_686_018_429_466_612,
    4_611_686_018_428_423_893,
];

/// Schedules in which a node denies one extension, gets the lock late and stamps it for the next.
const DENIED_AND_STAMPED: [u64; 2] = [1_012_313, 1_055_963];

/// Schedules in which the end of a key's tracking takes longer than the connect timeout.
const UNTRACKED_SLOWLY: [u64; 2] = [2_087_663, 1_028_319];
