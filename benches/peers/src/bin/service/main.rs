//! Measures what a lock adds to a tokio service whose requests arrive at random times.
//!
//! Run `scripts/bench.sh service`, or the program that it builds, with these arguments:
//!
//! | Argument | Values (default: all) |
//! | --- | --- |
//! | `cases=` | the names in `case.rs` and `tail.rs` |
//! | `contenders=` | `none`, `floor`, `rslock`, `default`, `thread`, `payment` |
//! | `seconds=` | the measured time per case and contender; by default set by each case |
//! | `--test` | only checks that everything runs |
//!
//! Lists are separated by commas. `none` takes no lock. It always runs, because its costs are
//! subtracted. `loss` and the `tail-` cases require `unshare`, `ip`, `nft` and the right to create
//! a network namespace.
//!
//! In the cases of `case.rs`, each contender runs in its own process. Its ID, for `perf` or
//! `strace`, is printed to stderr, as are the ratios over rslock. Failed requests are counted,
//! and fail the run if none succeeds.

mod case;
mod child;
mod contender;
mod distance;
mod floor;
mod loss;
mod options;
mod process;
#[allow(dead_code)] // The contention benchmark uses the rest.
#[path = "../contention/relay/mod.rs"]
mod relay;
mod report;
#[path = "../../../../support/mod.rs"]
mod support;
mod tail;
mod workload;

use std::{thread::sleep, time::Duration};

use quorlock::{internal::script::Script, testing::Servers};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    case::Condition,
    contender::{Contender, PAYMENT_TTL},
    options::Options,
    report::Report,
    support::arguments::named,
};

/// An error that can be returned from a task.
type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    if let [mode, name, urls @ ..] = &arguments[..]
        && mode == "child"
    {
        return child::run(named(name, &Contender::by_name())?, urls);
    }
    let options = Options::parse(&arguments)?;
    if !options.tails.is_empty()
        || options.cases.iter().any(|case| case.condition == Condition::Loss)
    {
        loss::enter_namespace(&arguments)?;
    }
    // The floor opens sockets for each concurrent request.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;

    let servers = Servers::start(3)?;
    // Loads the release script that the floor needs.
    for server in servers.iter() {
        server.command(&["SCRIPT", "LOAD", Script::Release.source()])?;
    }
    if options.contenders.contains(&Contender::Payment) {
        // The restart guard quarantines new servers, which report their uptime in whole seconds.
        sleep(PAYMENT_TTL + Duration::from_secs(2));
    }
    let mut report = Report::default();
    for case in &options.cases {
        report.case(case, &workload::measure(case, &options.contenders, &servers)?)?;
    }
    let mut section = report.section(&options.contenders);
    tail::report(&options.tails, &options.contenders, &servers, &mut section)?;
    section.finish().map_err(|error| error.to_string().into())
}
