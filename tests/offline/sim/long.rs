//! Simulation runs of thousands of schedules, with fixed and fresh seeds.

use std::collections::BTreeSet;

use crate::sim::{
    fresh, hold_all, hold_clusters, hold_only, mode,
    oracle::Check,
    run,
    schedule::Mode,
    tally::Tally,
    world::{CACHING, COMPANY, STICKY, World},
};

/// Covers fault C9.
#[test]
#[ignore = "long: `make test-all`"]
fn fixed_seeds() {
    let mut tally = hold_all((0..SCHEDULES).chain(CACHING..CACHING + SCHEDULES / 2));
    // Only about one schedule in a thousand has a rejected batch.
    for first in (SCHEDULES..10 * SCHEDULES).step_by(500) {
        if tally.rejected_batches == 0 {
            tally.add(&hold_all(first..first + 500));
        }
    }
    println!("{tally}");
    tally.assert_enough_was_done(&IN_COMPANY);
}

/// Mixes shared, exclusive, multi-resource and semaphore locks on the same resources.
#[test]
#[ignore = "long: `make test-all`"]
fn fixed_seeds_with_all_lock_kinds() {
    let tally =
        hold_all((COMPANY..).take(COMPANIES).chain((CACHING + COMPANY..).take(COMPANIES / 2)));
    println!("{tally}");
    tally.assert_enough_was_done(&[
        "deletions",
        "handed_over",
        "keys_lost",
        "lost_refused",
        "rejected_batches",
    ]);
}

/// Every field of the engine's statistics must change from its initial value in some schedule.
#[test]
#[ignore = "long: `make test-all`"]
fn every_statistic_is_updated() {
    let mut idle: Option<BTreeSet<String>> = None;
    for seed in (0..COUNTED).chain(CACHING..CACHING + COUNTED) {
        let mut world = World::new(mode(seed), seed, false);
        world.run().unwrap();
        for client in &mut world.clients {
            // A lock stays cached if the schedule has muted the nodes that would recall it.
            client.engine.clear_cache(client.time(world.now));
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
    // Simulated nodes never evict keys, hold non-lock values, present certificates or leave a login
    // error at the end. The driver, not the engine, fills in the quarantine and the master. These
    // schedules have no semaphores, and end with empty caches.
    let unknown = [
        "cached",
        "evicts",
        "is_dated_on_arrival",
        "is_newly_promoted",
        "login_error",
        "master",
        "not_locks",
        "permit_mismatches",
        "sentinel_warning",
        "stale_certificates",
        "stays_away",
    ];
    assert_eq!(idle, Some(unknown.map(Into::into).into()));
}

/// Runs the cluster router under slot migrations, failovers and broken connections.
#[test]
#[ignore = "long: `make test-all`"]
fn cluster_router_behaves_like_one_node() {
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

/// Reruns each schedule once per step, cancelling all pending requests at that step.
///
/// Covers fault P15.
#[test]
#[ignore = "long: `make test-all`"]
fn cancellation_is_safe_at_every_step() {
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

/// Returns the number of schedules needed to find two simultaneous holders in a mode that breaks an
/// assumption. Panics if `schedules` are not enough.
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
fn data_loss_without_quarantine_breaks_exclusion() {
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

#[test]
#[ignore = "long: `make test-all`"]
fn data_loss_with_mixed_ttls_keeps_exclusion() {
    for first in [0, COMPANY] {
        let tally = hold_among_the_forgetful(Mode::MixedTtls, Check::Exclusion, first);
        assert!(tally.acquired > tally.schedules, "{tally}");
    }
}

/// Nodes restart without their data, and clients quarantine them.
#[test]
#[ignore = "long: `make test-all`"]
fn data_loss_with_quarantine_keeps_exclusion() {
    // Only exclusion is checked: the nodes may lose a lock before its holder notices, but no other
    // client may acquire it while it is still valid.
    for first in [0, COMPANY] {
        let tally = hold_among_the_forgetful(Mode::Guarded, Check::Exclusion, first);
        assert!(tally.acquired > tally.schedules, "{tally}");
    }
}

/// Fencing tokens do not depend on lock keys or their expiry.
#[test]
#[ignore = "long: `make test-all`"]
fn data_loss_keeps_fencing_tokens_unique() {
    let tally = hold_among_the_forgetful(Mode::FencedAmnesia, Check::Fencing, 0);
    assert!(tally.fenced > SCHEDULES, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn failover_without_quarantine_breaks_exclusion() {
    println!("seen in schedule {}", seen_within(5000, Mode::Unguarded, 0));
}

/// A replaced master that some clients still reach keeps voting alongside its successor.
#[test]
#[ignore = "long: `make test-all`"]
fn using_a_replaced_master_for_too_long_breaks_exclusion() {
    println!("seen in schedule {}", seen_within(5000, Mode::Divided, 0));
}

#[test]
#[ignore = "long: `make test-all`"]
fn failover_with_quarantine_keeps_exclusion() {
    let tally = hold_this(Mode::FailedOver, Check::Exclusion, 0);
    assert!(tally.failovers > SCHEDULES && tally.heirs_votes > SCHEDULES / 8, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn failover_keeps_fencing_tokens_unique() {
    let tally = hold_this(Mode::FencedFailover, Check::Fencing, 0);
    assert!(tally.failovers > SCHEDULES && tally.fenced > SCHEDULES, "{tally}");
}

#[test]
#[ignore = "long: `make test-all`"]
fn cache_hits_keep_the_guarantees() {
    let sound = hold_all((STICKY..).take(COMPANIES).chain((STICKY + COMPANY..).take(COMPANIES)));
    let forgetful = [
        (Mode::Guarded, Check::Exclusion),
        (Mode::FencedAmnesia, Check::Fencing),
        (Mode::FailedOver, Check::Exclusion),
        (Mode::FencedFailover, Check::Fencing),
    ]
    .map(|(mode, check)| hold_only(mode, check, (STICKY..).take(2 * COMPANIES)));
    for tally in forgetful.into_iter().chain([sound]) {
        assert!(tally.cache_hits > 500, "{tally}");
    }
}

#[test]
#[ignore = "long: `make test-all`"]
fn excessive_clock_drift_breaks_exclusion() {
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

/// The tally counters that only schedules with all lock kinds increase.
const IN_COMPANY: [&str; 7] =
    ["downgrades", "members", "parts", "permits", "separations", "several", "shared"];

const SCHEDULES: u64 = 2000;
/// The number of schedules with all lock kinds, which are slower.
const COMPANIES: usize = 500;
const COUNTED: u64 = 400;
const CLUSTERS: u64 = 100;
const CANCELLED: u64 = 12;
