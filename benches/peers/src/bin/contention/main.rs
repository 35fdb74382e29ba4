//! Measures how long clients wait for one contended lock over a network with delays, and compares
//! quorlock with an ideal queue, PostgreSQL, etcd and rslock.
//!
//! Run `make bench-contention`, or `scripts/bench-contention.sh` with these arguments:
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | `half`, `8`, `32`, `crowd` | all |
//! | `contenders=` | `ideal`, `postgres`, `etcd`, `rslock`, `quorlock`, `confirmed`, `stopped`, `confirmed-stopped` | all |
//! | `seconds=` | the measured time per cell and contender | 12 |
//! | `topology=` | `zones`, `uniform` | `zones` |
//!
//! Lists are separated by commas. The `crowd` cell always measures plain quorlock. Plots are drawn
//! only with the default contenders and topology, so that a partial run does not replace them.
//!
//! The run fails if two clients hold the lock at the same time, or if an acquire fails.

mod calibration;
mod cell;
mod command_log;
mod contender;
mod crowd;
mod exclusion;
mod locks;
mod network;
mod options;
mod relay;
mod report;
#[path = "../../../../support/mod.rs"]
mod support;
mod targets;
mod workload;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{cell::Cell, options::Options, report::Report};

/// An error that can be returned from a client's thread.
type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    run().map_err(|error| error as _)
}

fn run() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    // The crowd needs more than 10,000 file descriptors.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let mut report = Report::new(&options, &calibration::measure()?);
    let mut results = targets::Results::default();
    for &cell in &options.cells {
        if cell == Cell::Crowd {
            let measure = |lockers| crowd::measure(lockers, options.time);
            let crowds = [measure(crowd::FEW)?, measure(crowd::MANY)?];
            report.crowds(&crowds);
            results.crowds = Some(crowds);
            continue;
        }
        let mut outcomes = Vec::new();
        for &contender in options.contenders.iter().filter(|contender| contender.is_available()) {
            let outcome = workload::measure(contender, cell, options.topology, options.time)
                .map_err(|error| format!("{}, {}: {error}", contender.title(), cell.title()))?;
            outcomes.push((contender, outcome));
        }
        report.cell(cell, &outcomes)?;
        results.cells.push((cell, outcomes));
    }
    report.finish(&targets::rows(&results))
}
