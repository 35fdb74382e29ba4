//! Runs schedules whose nodes are managed endpoints. `ENDPOINT=… make replay` replays one.

use quorlock::RestartGuard;

use crate::sim::{
    oracle::Check,
    run,
    schedule::Mode,
    tally::Tally,
    world::{CACHING, COMPANY},
};

pub fn mode(seed: u64) -> Mode {
    let guards = [RestartGuard::AfterChange, RestartGuard::Always, RestartGuard::AfterStart];
    Mode::Endpoint(guards[(seed % 3) as usize])
}

/// Runs `count` schedules with exclusive locks, and a quarter as many each with all lock kinds and
/// with the lease cache.
fn hold(count: u64) {
    let mut total = Tally::default();
    for seed in (0..count).chain(COMPANY..COMPANY + count / 4).chain(CACHING..CACHING + count / 4) {
        let (result, tally) = run(mode(seed), seed, false);
        result.unwrap_or_else(|violation| panic!("{violation}\nENDPOINT={seed} make replay"));
        total.add(&tally);
    }
    println!("{total}");
    let counts = [total.failbacks, total.promoted_links, total.heirs_votes, total.fenced];
    assert!(counts.into_iter().all(|seen| seen > count / 4), "{total}");
}

#[test]
fn failovers_keep_exclusion_and_fencing() {
    hold(24);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_failovers_keep_exclusion_and_fencing() {
    hold(1000);
}

#[test]
fn failover_without_a_guard_breaks_exclusion() {
    let violation = |seed| run(Mode::Endpoint(RestartGuard::Off), seed, false).0.err();
    assert!((0..200).filter_map(violation).any(|it| it.check == Check::Exclusion));
}
