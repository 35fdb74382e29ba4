//! Checks that no lock collapses under load, fails to recover, or costs the nodes more than in the
//! baseline release. Fails if a law, a target, a promise about waits or exclusion is broken.
//!
//! The check has five parts:
//!
//! - A *cell* ([`cells`]) combines a lock kind, a node type, a number of callers and an event, such
//!   as a stall or a failover. It must keep the three [`laws`].
//! - The [`targets`] are loads with limits of their own.
//! - The [`surges`] send requests at random times, whether or not earlier ones were served.
//! - The [`scenes`] check single waits against the clock.
//! - The [`overlaps`] check that no work overlaps with the default settings. That includes a flush
//!   and a restart under 100,000 held locks, in the rows whose names begin with `held`.
//!
//! A failed cell, target or surge is repeated if steal time can explain the failure. Other
//! processes on the machine are not detected.
//!
//! Run `make load`, or `scripts/load.sh [--list] [FILTER]...`. A filter consists of words joined by
//! hyphens, and selects the rows whose names have all of them. For example, `permits-10x50,zones`
//! selects one cell and two targets. `--list` only prints the names.
//!
//! `--test` runs a few small cells for a moment, without the release, and fails only on errors.
#![allow(clippy::as_conversions)] // Casts only convert counts and statistics.
#![allow(unreachable_pub)] // Some modules are shared with other packages.

mod cells;
mod event;
mod generator;
mod laws;
#[allow(dead_code)] // The contention benchmark uses the rest.
#[path = "../peers/src/bin/contention/network.rs"]
mod network;
mod nodes;
mod overlaps;
mod process;
#[allow(unused_imports)] // Its unit test is not built without a harness.
#[path = "../peers/src/bin/contention/relay/mod.rs"]
mod relay;
mod saturation;
mod scenes;
mod steal;
#[path = "../support/mod.rs"]
mod support;
mod surge;
mod surges;
mod table;
mod targets;
mod tracking;

use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    cells::Cell,
    generator::{Result, holders},
    steal::Ticks,
    support::is_test,
    table::Row,
    targets::Target,
};

/// The time within which optional samples are taken. It must exceed the time of the required ones,
/// which is about 1,470 s, or no result is ever measured further.
const BUDGET: Duration = Duration::from_secs(1620);
/// The time that is reserved for repeating a target. The longest one takes this long, apart from
/// the scenes and the overlaps, which run first and are never repeated.
const TARGET_TIME: Duration = Duration::from_secs(24);

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|argument| argument == "generate") {
        return generator::main();
    }
    cells::check_coverage()?;
    // 200 lockers need more than the usual 1,024 file descriptors.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let filters = arguments.iter().filter(|argument| !argument.starts_with("--"));
    let filters: Vec<_> = filters.flat_map(|list| list.split(',')).collect();
    let is_selected = |name: &str| filters.is_empty() || filters.iter().any(|it| matches(it, name));
    let (cells, targets) = if is_test() {
        (vec![cells::CELLS_TEST], vec![targets::TARGETS_TEST, surges::SURGES_TEST])
    } else {
        let cells = vec![cells::CELLS, cells::CELLS_BATCH, cells::CELLS_FAILOVER];
        (cells, vec![scenes::SCENES, overlaps::OVERLAPS, targets::TARGETS, surges::SURGES])
    };
    let targets: Vec<_> =
        targets.into_iter().flatten().filter(|(name, _)| is_selected(name)).collect();
    let cells: Vec<_> =
        cells.into_iter().flatten().filter(|cell| is_selected(&cell.name())).collect();
    let mut names: Vec<_> = targets.iter().map(|(name, _)| name.to_string()).collect();
    names.extend(cells.iter().map(|cell| cell.name()));
    if let Some(filter) = filters.iter().find(|it| !names.iter().any(|name| matches(it, name))) {
        return Err(format!("no load matches `{filter}`; see `scripts/load.sh --list`").into());
    }
    if arguments.iter().any(|argument| argument == "--list") {
        println!("{}", names.join("\n"));
        return Ok(());
    }

    let rows = measure_all(&targets, &cells);
    table::print(&rows);
    match rows.iter().filter(|row| row.has_failed()).count() {
        0 => Ok(()),
        count => Err(format!("{count} of {} loads failed", rows.len()).into()),
    }
}

fn matches(filter: &str, name: &str) -> bool {
    filter.split('-').all(|word| name.split('-').any(|part| part == word))
}

/// Measures every row. While time remains, repeats each failure that steal time can explain, once.
fn measure_all(targets: &[&Target], cells: &[&Cell]) -> Vec<Row> {
    let (end, count) = (Instant::now() + BUDGET, targets.len() + cells.len());
    let row_at = |index: usize, deadline| match index.checked_sub(targets.len()) {
        None => measure(targets[index].0, targets[index].1),
        Some(cell) => measure(&cells[cell].name(), |row| laws::check(cells[cell], deadline, row)),
    };
    let time = |index: usize| {
        index.checked_sub(targets.len()).map_or(TARGET_TIME, |cell| cells[cell].time())
    };
    let deadline = |index| end - (index + 1..count).map(time).sum::<Duration>();
    let mut rows: Vec<_> = (0..count).map(|index| row_at(index, deadline(index))).collect();
    for (index, row) in rows.iter_mut().enumerate() {
        if row.is_doubtful() && Instant::now() + time(index) < end {
            let repeated = row_at(index, end);
            if repeated.has_error || repeated.percent_stolen < row.percent_stolen {
                *row = repeated;
            }
        }
    }
    rows
}

/// Fills one row, and reports the progress on stderr.
fn measure(name: &str, check: impl FnOnce(&mut Row) -> Result<()>) -> Row {
    let (started, ticks, mut row) = (Instant::now(), Ticks::now(), Row::new(name));
    let result = check(&mut row);
    row.record(result);
    row.percent_stolen = ticks.percent_stolen();
    let verdict = if row.has_failed() { "FAILED" } else { "ok" };
    eprintln!("{name}: {verdict} in {:.0} s", started.elapsed().as_secs_f64());
    row
}

/// Returns the length of a phase, which `--test` shortens.
fn phase(seconds: f64) -> Duration {
    Duration::from_secs_f64(if is_test() { seconds / 40.0 } else { seconds })
}
