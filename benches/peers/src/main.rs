//! Compares quorlock with other Redlock libraries, on the same servers and in alternating rounds.
//!
//! Run `scripts/bench.sh peers`. `--test` only checks that everything runs.
//!
//! Each library runs in its own process, which takes requests on stdin and times itself. That
//! allows killing a library that hangs, measuring CPU per library, and including libraries in other
//! languages. `scripts/peers.sh` installs those, and missing ones get no row.

mod callers;
mod child;
mod clients;
mod latency;
mod peer;
#[path = "../../support/mod.rs"]
mod support;

use support::{report, samples, usage};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [child, kind, urls] = &args[..]
        && child == "child"
    {
        let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
        return child::serve(clients::connect(kind, &urls)?);
    }
    let mut section = report::Section::new("peers", "Redlock libraries");
    section.paragraph(
        "Each library runs in its own process and makes single attempts, otherwise with default \
         settings. The libraries are rslock 0.10 on tokio, redlock-rs (the redlock crate, 2.0), \
         node-redlock 5.0 beta on ioredis, Pottery 3.0 and redlock-py 1.0. quorlock uses a `Locker`.",
    );
    latency::measure(&mut section)?;
    callers::measure(&mut section)?;
    section.finish()
}
