//! Simulates lockers that contend for locks, and checks that they make progress.
//!
//! Unlike the main schedules, these have a reliable network and exact clocks, so that every delay
//! is the protocol's own and has a bound. [`scenes`] draws the callers and the disturbances, and
//! [`oracle`] has the checks and derives their bounds. The nodes are `testing::model` servers, and
//! nothing here depends on how the scripts or the waiters work.
//!
//! Throughout, `p` is the index of a process, `c` of a caller, `n` of a node, `l` of a connection
//! and `k` of a key. Times are in nanoseconds.
//!
//! `PROGRESS=… make replay` replays one schedule with a trace.

mod caller;
mod node;
mod oracle;
mod plan;
pub mod pools;
mod process;
pub mod rejoin;
mod saturation;
mod scenes;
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

/// The first seed is left to `known_hazards_are_harmless`, because it is slow.
#[test]
fn every_scene_makes_progress() {
    for seed in 1..Scene::CYCLE {
        assert!(hold(seed) > 0, "nothing is granted in schedule {seed}");
    }
}

#[test]
fn every_scene_makes_progress_beside_caches() {
    let seeds = (CACHING..CACHING + Scene::CYCLE).filter(|seed| Scene::of(*seed) != Scene::Steady);
    seeds.for_each(|seed| assert!(hold(seed) > 0, "nothing is granted in schedule {seed}"));
}

/// Runs schedules that have stalled or starved under earlier designs of the waiters.
#[test]
fn known_hazards_are_harmless() {
    for (seed, scene) in HAZARDS {
        assert_eq!(Scene::of(seed), scene);
        assert!(hold(seed) > 0, "nothing is granted in schedule {seed}");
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

/// One schedule for each hazard. A change to a scene changes its schedules, so check afterwards
/// that `tests/mutants/patches/progress.toml` is still caught.
const HAZARDS: [(u64, Scene); 40] = [
    // A thawed reader keeps one of two nodes, because it takes its pause for the round trip.
    (11_022_210_381_749_077_391, Scene::Crowd),
    // Readers pass a slot waiter that leaves their queue to try another slot before its deadline.
    (1_798_825_950_002_581_912, Scene::Crowd),
    // A writer is not yet queued, because the reader ahead of it was called without a notice.
    (11_022_174_527_266_483_348, Scene::Crowd),
    // A thawed waiter claims a slot after its entries were dropped.
    (1_798_741_229_643_330_357, Scene::Crowd),
    // Two leaders of a tie for permits each fill a node with their permit and their queue entry.
    (1_798_728_449_249_723_995, Scene::Tie),
    // Requests for slots go on queueing behind each other after the contention has ended.
    (11_022_100_288_014_722_160, Scene::Steady),
    // Requests that try the slots in the same order collide at each one.
    (1_798_553_230_935_428_920, Scene::Steady),
    // A holder is killed before it can end its tracking of the absent queue on a full node.
    (11_021_920_108_760_880_633, Scene::Crowd),
    // A thawed waiter does not know that it has left the queue, so a holder cannot hear of it yet.
    (11_021_912_831_075_754_402, Scene::Frozen),
    // A cache starts to watch only after several ordinary handoffs.
    (11_021_892_915_479_555_076, Scene::Crowd),
    // One write leaves a locker's readers in single file.
    (0, Scene::Steady),
    // A loop retakes the lock before a distant waiter can.
    (10, Scene::Retaking),
    // So does a loop of short-lived processes.
    (130, Scene::Retaking),
    // Ten frozen waiters take more than linear time to skip.
    (82, Scene::Frozen),
    // A pattern subscriber makes disconnected waiters seem alive.
    (92, Scene::Killed),
    // A holder cannot publish to the next waiter.
    (13, Scene::MixedUsers),
    // A full node keeps calling waiters that have left.
    (5, Scene::FullMemory),
    // A waiter that cannot meet its minimum validity keeps the first place.
    (15, Scene::Unfit),
    // A caller loses its rank with each timeout.
    (96, Scene::Impatient),
    // A request for several keys reserves an unused one for ever longer periods.
    (17, Scene::LongHold),
    // The names of keys that never exist stay in the tracking table.
    (9, Scene::ManyNames),
    // One of two nodes has been full, and the other alone cannot report a free quorum.
    (245, Scene::FullMemory),
    // A waiter yields the grant of a nearby node before the distant ones can reply.
    (988, Scene::Crowd),
    // After each timeout, a later request on the same locker takes the first place.
    (21_032, Scene::Crowd),
    // A waiter that has found paused ones forgets that with its next join.
    (1_798_374_788_404_778_971, Scene::Frozen),
    // An unfit request blocks the local queue while it backs off.
    (1_798_377_528_126_560_424, Scene::Unfit),
    // A reservation ends during a check, and the request then waits for a key that is free.
    (1_798_377_674_767_873_746, Scene::LongHold),
    // A request backs off because its process was paused during one attempt.
    (1_798_377_679_969_855_331, Scene::Frozen),
    // A key expires just before a waiter tracks it, and its name stays on that node.
    (1_798_377_706_749_690_643, Scene::Killed),
    // One of two nodes reports a reservation, and the other cannot report the release.
    (1_798_378_128_014_634_851, Scene::Frozen),
    // After a timeout, a reader waits behind a later one that had become active with it.
    (1_798_378_555_874_677_273, Scene::Crowd),
    // A refusal by its first key makes a request forget that another is held for long.
    (1_798_378_778_843_693_388, Scene::Crowd),
    // A stopped waiter is called again and again, because a newcomer wins after each lapse.
    (1_798_422_640_765_179_672, Scene::Crowd),
    // A request for several keys that a local release wakes never notices its missed turns.
    (1_798_424_402_309_627_197, Scene::Crowd),
    // Looping tries keep entering the lists while a permit's leader waits to confirm.
    (1_798_460_830_346_039_710, Scene::Tie),
    // A try keeps the arbiter while the other node serves a waiter first.
    (1_798_483_195_438_863_996, Scene::Crowd),
    // The acquire of a killed process arrives after its death, and blocks all slots for a TTL.
    (1_798_484_294_314_155_720, Scene::Steady),
    // Between the timeouts of the first waiter, only the nearby readers have time to claim.
    (7_719_271, Scene::Crowd),
    // One key of a request expires behind a killed waiter, and the other is released just after.
    (1_798_507_123_979_879_152, Scene::Crowd),
    // A waiter is frozen just before it reads its grant, and until that has expired.
    (1_798_507_620_290_072_033, Scene::Crowd),
];

/// The real time after which a schedule counts as hung. Most take milliseconds.
const HANG: Duration = Duration::from_secs(120);
