//! The entry point that `tests/mutants` runs to measure how quickly a mutant is detected.

use std::{
    ops::Range,
    panic::{catch_unwind, set_hook, take_hook},
};

use crate::sim::{
    Mode,
    client::{endings, scenes},
    endpoints, mode, number,
    oracle::{Check, Violation},
    progress, slots,
    world::{CACHING, COMPANY, World},
};

/// Runs the schedules of `seeds`. Returns the number of the first that fails, counted from one, and
/// the failed check. A panic counts as a failure unless `only` is set.
fn hunt(only: Option<Check>, mut seeds: Range<u64>) -> Option<(u64, String)> {
    let first = if std::env::var_os("COMPANY").is_some() { COMPANY } else { 0 };
    let caching = if std::env::var_os("CACHING").is_some() { CACHING } else { 0 };
    let is_endpoint = std::env::var_os("ENDPOINTS").is_some();
    let has_mixed_ttls = std::env::var_os("MIXED_TTLS").is_some();
    // Nodes that lose their data keep no other guarantee.
    let only = if has_mixed_ttls { Some(Check::Exclusion) } else { only };
    let mode = |seed| match (is_endpoint, has_mixed_ttls) {
        (true, _) => endpoints::mode(seed),
        (_, true) => Mode::MixedTtls,
        _ => mode(seed),
    };
    seeds.find_map(|seed| {
        let result = catch_unwind(|| {
            if only.is_none() && seed == 0 {
                endings::run().map_err(|violation| format!("{:?}", violation.check))?;
            }
            if only.is_none() && first == 0 && !is_endpoint && seed < PROGRESS_SCHEDULES {
                progress::run(caching + seed, false)
                    .map_err(|violation| format!("{:?}", violation.check))?;
            }
            if only.is_none() && first == 0 && !is_endpoint && seed < POOL_SCHEDULES {
                progress::pools::run(seed, false).map_err(|it| format!("{:?}", it.check))?;
            }
            if only.is_none() && seed == 0 {
                progress::rejoin::run()?;
                progress::placeholder::run()?;
                progress::overload::run()?;
                progress::patient::run()?;
                progress::slow_link::run()?;
                progress::surge::run()?;
                scenes::run()?;
            }
            let name = |violation: Violation| format!("{:?}", violation.check);
            let seed = caching + first + seed;
            let mut world = World::new(mode(seed), seed, false);
            world.oracle.only = only;
            world.run().map_err(name)?;
            // Cluster schedules have far fewer failure modes, so run fewer of them.
            if seed % 16 == 0 { slots::run(seed, only, false).map_err(name) } else { Ok(()) }
        });
        let by = match result {
            Ok(Ok(())) => return None,
            Ok(Err(check)) => check,
            Err(_) if only.is_some() => return None,
            Err(_) => "an assertion of the engine or of the model".into(),
        };
        Some((seed + 1, by))
    })
}

/// Prints `caught N CHECK` if schedule N fails a check, and with the `WRITE` variable, `doubled N`
/// if schedule N has two simultaneous holders. With `COMPANY`, schedules use all lock kinds.
/// With `CACHING`, they use the lease cache. With `ENDPOINTS`, their nodes are managed endpoints.
/// With `MIXED_TTLS`, their nodes restart empty, and one resource has a long TTL.
#[test]
#[ignore = "for mutated builds: `make mutants`"]
fn report_first_violation() {
    set_hook(Box::new(|_| {})); // Mutants are expected to panic.
    let caught = hunt(None, number("SKIP").unwrap_or(0)..number("SCHEDULES").unwrap_or(1000));
    // A short search suffices, because most mutants fail another check first. It still takes longer
    // than the first, and only the table needs it.
    let is_for_table = caught.is_some() && std::env::var_os("WRITE").is_some();
    let doubled = is_for_table.then(|| hunt(Some(Check::Exclusion), 0..2000)).flatten();
    let _ = take_hook();
    if let Some((schedules, by)) = caught {
        println!("caught {schedules} {by}");
    }
    if let Some((schedules, _)) = doubled {
        println!("doubled {schedules}");
    }
}

/// The number of progress schedules in a search. Each of their scenes is aimed at a fault, so more
/// would only slow the search for the other mutants.
const PROGRESS_SCHEDULES: u64 = 2000;
const POOL_SCHEDULES: u64 = 100;
