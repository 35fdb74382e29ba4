//! Mutation tests: deliberate protocol bugs that the simulation must detect.
//!
//! Each mutant is a table in a `.toml` file in `patches/`, with a name, a description (`wrong`)
//! and `edits`, which are pairs of old and new text. Each old text must occur exactly once in the
//! sources, in any file, so a mutant survives file moves. If an edit no longer applies, update it
//! to break the same rule in the new code. Mutants in `lock_kinds.toml` run against schedules with
//! all lock kinds.
//!
//! `make mutants` builds each mutant, simulates schedules from seed 0, and prints a table row with
//! the number of the first schedule that fails and the check that it fails. With `WRITE=1`, it also
//! searches 2,000 schedules for two simultaneous holders, and saves the table in the target folder.
//! `tests/offline/sim/oracle/mod.rs` and `tests/offline/sim/progress/oracle/mod.rs` describe the
//! checks.

mod patch;
mod runner;

use std::{
    collections::BTreeSet,
    fs,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use patch::{Mutant, Sources};
use runner::{Found, Workshop};

#[test]
fn every_patch_applies() {
    let sources = Sources::read();
    let gone: Vec<_> =
        Mutant::all().iter().filter_map(|mutant| mutant.applied_to(&sources).err()).collect();
    let advice = "update these mutants in tests/mutants/patches, so that they break the same rules";
    assert!(gone.is_empty(), "{advice}:\n{}", gone.join("\n"));
}

#[test]
#[ignore = "builds the tree once for each: `make mutants`"]
fn every_mutant_is_caught() {
    let only = std::env::var("ONLY").unwrap_or_default();
    let is_one = |mutant: &Mutant| only.split(' ').any(|name| mutant.name.contains(name));
    let mut mutants = Mutant::all();
    mutants.retain(is_one);
    assert!(!mutants.is_empty(), "none is called {only}");
    let sources = Sources::read();
    let workshop = Workshop::open();
    let original = workshop.build("none", &sources).unwrap();
    // Many mutants fail the first schedule, which takes longest because it includes the scenes.
    let checked = Mutex::new(BTreeSet::new());
    let hunt = |mutant: &Mutant| {
        let simulation = workshop.build(&mutant.name, &mutant.applied_to(&sources)?)?;
        let found = simulation.hunt(mutant.family, 0..SCHEDULES_MAX)?;
        // The unmodified sources must pass that schedule, or the detection would prove nothing.
        if let Some((count, _)) = found.caught
            && checked.lock().unwrap().insert((mutant.family, count))
            && let Some((_, by)) = original.hunt(mutant.family, count - 1..count)?.caught
        {
            return Err(format!("schedule {count} fails without {} too: {by}", mutant.name));
        }
        row(mutant, &found)
    };

    let (next, rows) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
            let row = hunt(mutant);
            println!("{}", row.as_ref().unwrap_or_else(|error| error));
            rows.lock().unwrap().push((&mutant.name, row));
        }
    };
    // Two threads let one mutant build while another is simulated.
    std::thread::scope(|scope| (0..2).for_each(|_| drop(scope.spawn(work))));
    let mut rows = rows.into_inner().unwrap();
    rows.sort();
    let rows: Result<Vec<_>, _> = rows.into_iter().map(|(_, row)| row).collect();
    let rows = rows.unwrap_or_else(|error| panic!("{error}"));
    if std::env::var_os("WRITE").is_some() {
        fs::write(TABLE, format!("{HEADER}{}\n", rows.join("\n"))).unwrap();
        println!("wrote {TABLE}");
    }
}

/// Returns the mutant's row for the results table, or an error if it was not detected.
fn row(Mutant { name, wrong, .. }: &Mutant, found: &Found) -> Result<String, String> {
    let missed = || format!("{name} is not caught in {SCHEDULES_MAX} schedules");
    let (schedules, by) = found.caught.as_ref().ok_or_else(missed)?;
    let none = if std::env::var_os("WRITE").is_some() { "–" } else { "not searched" };
    let doubled = found.doubled.as_deref().unwrap_or(none);
    Ok(format!("| `{name}` | {wrong} | {schedules} | {by} | {doubled} |"))
}

const TABLE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/mutants.md");

const HEADER: &str = "\
| mutant | what it does wrong | schedules | caught by | to two holders |
| --- | --- | ---: | --- | ---: |
";

const SCHEDULES_MAX: u64 = 200_000;
