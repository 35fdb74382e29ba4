//! Measures how long clients wait for contended locks over a network with delays, and compares
//! quorlock with an ideal queue, PostgreSQL, etcd and rslock. It also measures how quorlock
//! recovers from disturbances, and what an uncontended lock costs beside an earlier release.
//!
//! Run `make bench-contention`, or `scripts/bench-contention.sh` with these arguments:
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | `half`, `8`, `32`, `keys`, `crowd`, `burst`, `ties`, `frozen`, `cache`, `fencing`, `release` | all |
//! | `contenders=` | `ideal`, `postgres`, `etcd`, `rslock`, `quorlock`, `confirmed`, `stopped`, `confirmed-stopped` | all |
//! | `seconds=` | the measured time per cell and contender | 12 |
//! | `topology=` | `zones`, `uniform` | `zones` |
//!
//! Lists are separated by commas. The cells from `crowd` on measure only quorlock. In
//! `release`, `seconds=` sets the number of rounds. `burst`, `ties` and `frozen` ignore
//! it, and only `frozen`, `cache` and `fencing` use the topology. Plots are drawn only with the default contenders and topology,
//! so that a partial run does not replace them.
//!
//! The run fails if two clients hold a lock at the same time, or if an acquire fails.

mod burst;
mod cache;
mod calibration;
mod cell;
mod command_log;
mod contender;
mod crowd;
mod exclusion;
mod fencing;
mod frozen;
mod load;
mod locks;
mod network;
mod options;
mod relay;
mod release;
mod report;
#[path = "../../../../support/mod.rs"]
mod support;
mod targets;
mod ties;
mod workload;
mod zipf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    cell::Cell, contender::Contender, load::Load, options::Options, report::Report,
    workload::Outcome,
};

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
    let Options { time, topology, .. } = options;
    for &cell in &options.cells {
        match cell {
            Cell::Load(load) => {
                let outcomes = compare(load, &options)?;
                report.load(load, &outcomes)?;
                results.loads.push((load, outcomes));
            }
            Cell::Crowd => {
                let crowds =
                    [crowd::measure(crowd::FEW, time)?, crowd::measure(crowd::MANY, time)?];
                report.crowds(results.crowds.insert(crowds));
            }
            Cell::Burst => report.bursts(results.bursts.insert(burst::measure()?)),
            Cell::Ties => report.ties(results.ties.insert(ties::measure()?)),
            Cell::Frozen => report.frozen(results.frozen.insert(frozen::measure(topology)?)),
            Cell::Cache => report.cache(results.cache.insert(cache::measure(topology, time)?)),
            Cell::Fencing => {
                report.fencing(results.fenced.insert(fencing::measure(topology, time)?))
            }
            Cell::Release => {
                results.release = release::measure(time)?;
                report.release(results.release.as_ref());
            }
        }
    }
    report.finish(&targets::rows(&results))
}

/// Measures each available contender under `load`.
fn compare(load: Load, options: &Options) -> Result<Vec<(Contender, Outcome)>> {
    let mut outcomes = Vec::new();
    for &contender in options.contenders.iter().filter(|contender| contender.is_available()) {
        let outcome = workload::measure(contender, load, options.topology, options.time)
            .map_err(|error| format!("{}, {}: {error}", contender.title(), load.title()))?;
        outcomes.push((contender, outcome));
    }
    Ok(outcomes)
}
