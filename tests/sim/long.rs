//! Simulation runs of thousands of schedules, with fixed and fresh seeds.

use std::collections::BTreeSet;

use crate::{
    fresh, hold_all, hold_clusters, hold_only, mode,
    oracle::Check,
    run,
    schedule::Mode,
    tally::Tally,
    world::{COMPANY, World},
};

#[test]
#[ignore = "long: `make test-all`"]
fn fixed_seeds() {
    let tally = hold_all(0..SCHEDULES);
    println!("{tally}");
    tally.assert_enough_was_done(&IN_COMPANY);
}

/// Those who read, who write, who want several resources and who want a permit, and clients that know of none of that.
#[test]
#[ignore = "long: `make test-all`"]
fn fixed_seeds_of_company() {
    let tally = hold_all((COMPANY..).take(COMPANIES));
    println!("{tally}");
    tally.assert_enough_was_done(&["deletions", "handed_over", "keys_lost", "lost_refused"]);
}

/// What is counted has somebody who counts it: in some schedule each part of the statistics is no longer as it began.
#[test]
#[ignore = "long: `make test-all`"]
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
#[ignore = "long: `make test-all`"]
fn a_cluster_is_one_node() {
    let first = fresh();
    hold_clusters((0..CLUSTERS).chain(first..first + CLUSTERS));
}

#[test]
#[ignore = "long: `make test-all`"]
fn fresh_seeds() {
    let first = fresh();
    hold_all((first..).take(SCHEDULES as usize));
    hold_all((COMPANY + first..).take(COMPANIES));
}

/// Whatever is pending is cancelled at every step there is, one after another.
#[test]
#[ignore = "long: `make test-all`"]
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
#[ignore = "long: `make test-all`"]
fn nodes_that_forget_make_two_holders() {
    for first in [0, COMPANY] {
        println!("seen in schedule {}", seen_within(5000, Mode::Amnesia, first));
    }
}

/// Checks one property in as many schedules of `mode` as the other long tests run.
fn hold_this(mode: Mode, only: Check, first: u64) -> Tally {
    let count = if first == COMPANY { COMPANIES } else { SCHEDULES as usize };
    hold_only(mode, only, (first..).take(count))
}

fn hold_among_the_forgetful(mode: Mode, only: Check, first: u64) -> Tally {
    let tally = hold_this(mode, only, first);
    assert!(tally.crashes_amnesia > tally.schedules / 4, "{tally}");
    tally
}

/// The same schedules, with clients that hold restarted nodes back.
#[test]
#[ignore = "long: `make test-all`"]
fn nodes_that_forget_make_no_two_holders_where_they_are_held_back() {
    // A lock whose nodes forget it is gone before its holder knows. Another may not have it until he does.
    for first in [0, COMPANY] {
        let tally = hold_among_the_forgetful(Mode::Guarded, Check::Exclusion, first);
        assert!(tally.acquired > tally.schedules, "{tally}");
    }
}

/// Fencing tokens rest on no time and no key that lasts.
#[test]
#[ignore = "long: `make test-all`"]
fn nodes_that_forget_make_no_token_twice() {
    let tally = hold_among_the_forgetful(Mode::FencedAmnesia, Check::Fencing, 0);
    assert!(tally.fenced > SCHEDULES, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn nodes_that_fail_over_make_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Unguarded, 0));
}

/// One that is cut off with some clients goes on voting beside the one that has taken its place.
#[test]
#[ignore = "long: `make test-all`"]
fn a_master_that_is_left_too_late_makes_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Divided, 0));
}

#[test]
#[ignore = "long: `make test-all`"]
fn nodes_that_fail_over_make_no_two_holders_where_they_are_held_back() {
    let tally = hold_this(Mode::FailedOver, Check::Exclusion, 0);
    assert!(tally.failovers > SCHEDULES && tally.heirs_votes > SCHEDULES / 8, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn nodes_that_fail_over_make_no_token_twice() {
    let tally = hold_this(Mode::FencedFailover, Check::Fencing, 0);
    assert!(tally.failovers > SCHEDULES && tally.fenced > SCHEDULES, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn clocks_that_run_apart_make_two_holders() {
    println!("seen in schedule {}", seen_within(5000, Mode::Drift, 0));
}

/// A schedule is its seed, and nothing else.
#[test]
#[ignore = "long: `make test-all`"]
fn a_seed_replays_exactly() {
    for seed in (0..100).chain((COMPANY..).take(100)) {
        assert_eq!(run(mode(seed), seed, false).1, run(mode(seed), seed, false).1);
    }
}

/// What is done only where locks are of all kinds.
const IN_COMPANY: [&str; 5] = ["downgrades", "parts", "permits", "several", "shared"];

const SCHEDULES: u64 = 2000;
/// Those take longer.
const COMPANIES: usize = 500;
const COUNTED: u64 = 400;
const CLUSTERS: u64 = 100;
const CANCELLED: u64 = 12;
