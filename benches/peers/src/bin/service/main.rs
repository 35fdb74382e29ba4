//! Measures what a lock adds to a tokio service whose requests arrive at random times.
//!
//! Run `scripts/bench.sh service`, or the program that it builds, with these arguments:
//!
//! | Argument | Values (default: all) |
//! | --- | --- |
//! | `cases=` | `one-200`, `one-3000`, `three-200`, `three-3000`, `stopped`, `loss` |
//! | `contenders=` | `none`, `floor`, `rslock`, `default`, `runtime`, `payment` |
//! | `seconds=` | the measured time per case and contender; by default set by each case |
//! | `--test` | only checks that everything runs |
//!
//! Lists are separated by commas. `none` takes no lock. It always runs, because its costs are
//! subtracted. `loss` requires `unshare`, `ip`, `nft` and the right to create a network namespace.
//!
//! Each contender runs in its own process. Its ID, for `perf` or `strace`, is printed to stderr,
//! as are the ratios over rslock. Failed requests are counted, and fail the run if none succeeds.

mod case;
mod child;
mod contender;
mod floor;
mod loss;
mod options;
mod process;
mod report;
#[path = "../../../../support/mod.rs"]
mod support;
mod workload;

use std::{thread::sleep, time::Duration};

use quorlock::{internal::script::Script, testing::Servers};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    case::Fault,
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
    if options.cases.iter().any(|case| case.fault == Some(Fault::Loss)) {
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
    report.finish(&options.contenders)
}
