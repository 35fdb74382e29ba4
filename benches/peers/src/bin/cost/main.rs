//! Measures what contended locks and idle waiters cost a server, and compares quorlock with an
//! ideal queue and rslock.
//!
//! Run `scripts/bench.sh cost`, or the program that it builds, with these arguments:
//!
//! | Argument | Values | Default |
//! | --- | --- | --- |
//! | `cells=` | `lock30`, `lock`, `keys`, `fenced`, `permits20`, `permits50`, `slots`, `cluster`, `standby` | all |
//! | `contenders=` | `ideal`, `rslock`, `quorlock` | all |
//! | `seconds=` | the measured time per cell and contender | 4.5, and 10 for `standby` |
//!
//! Lists are separated by commas. `standby` measures only quorlock. The port of each measured
//! master is printed to stderr, for `MONITOR`.
//!
//! The run fails if a lock has more holders than it admits, or if an acquire fails.

mod cell;
mod contender;
#[allow(dead_code)] // The load check uses the rest.
#[path = "../../../../load/generator/holders.rs"]
mod holders;
#[allow(dead_code, unused_imports)] // The contention benchmark uses the rest.
#[path = "../contention/locks/mod.rs"]
mod locks;
mod node;
mod options;
mod report;
mod standby;
#[path = "../../../../support/mod.rs"]
mod support;
mod workload;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{contender::Contender, options::Options, support::report::Section};

/// An error that can be returned from a worker's thread.
type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

fn main() -> Result<()> {
    let options = Options::parse(std::env::args().skip(1))?;
    // Each worker of rslock has its own runtime and connection.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let mut section = Section::new("cost", "Server cost of waiting");
    let mut results = Vec::new();
    for cell in &options.cells {
        results.push((*cell, workload::measure(cell, &options.contenders)?));
    }
    if !results.is_empty() {
        report::grants(&mut section, &options.contenders, &results);
    }
    if let Some(time) = options.standby_time
        && options.contenders.contains(&Contender::Quorlock)
    {
        report::standbys(&mut section, &standby::measure(time)?);
    }
    section.finish().map_err(|error| error.to_string().into())
}
