//! Measures how long clients wait for contended locks over a network with delays, and compares
//! quorlock with an ideal queue, PostgreSQL, etcd and rslock.
//!
//! Run `make bench-contention`, or `scripts/bench-contention.sh` with these arguments:
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | `half`, `32`, `keys`, `zones`, `random`, `sticky`, `burst` | all |
//! | `contenders=` | `ideal`, `postgres`, `etcd`, `rslock`, `quorlock`, `single`, `fenced`, `confirmed`, `stopped`, `cached` | all |
//! | `seconds=` | the measured time per cell and contender; `burst` then runs once | set by each cell |
//!
//! Lists are separated by commas. Each cell measures those of its own contenders that are listed.
//!
//! The run fails if two clients hold a lock at the same time, or if an acquire fails outside a
//! burst.

mod burst;
mod cell;
mod contender;
mod exclusion;
mod locks;
mod network;
mod options;
mod relay;
mod report;
#[path = "../../../../support/mod.rs"]
mod support;
mod workload;
mod zipf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{contender::Contender, options::Options, report::Report};

/// An error that can be returned from a client's thread.
type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
    run().map_err(|error| error as Box<dyn std::error::Error>)?.finish()
}

fn run() -> Result<Report> {
    let options = Options::parse(std::env::args().skip(1))?;
    // A burst needs thousands of file descriptors.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let select = |contenders: &[Contender]| -> Vec<_> {
        let is_selected = |it: &Contender| options.contenders.contains(it) && it.is_available();
        contenders.iter().copied().filter(is_selected).collect()
    };
    let mut report = Report::new(&options.contenders);
    for cell in &options.cells {
        let contenders = select(cell.contenders);
        if !contenders.is_empty() {
            report.cell(cell, &contenders, workload::measure(cell, &contenders)?);
        }
    }
    let contenders = select(&burst::CONTENDERS);
    if options.bursts > 0 && !contenders.is_empty() {
        report.burst(&contenders, burst::measure(&contenders, options.bursts)?);
    }
    Ok(report)
}
