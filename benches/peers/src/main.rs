//! Compares quorlock with other lock libraries, using the same servers and workloads in interleaved
//! rounds.
//!
//! Run from the repository root:
//!
//! ```text
//! cargo run --release --manifest-path benches/peers/Cargo.toml -- [PART]... [scale=N]
//! ```
//!
//! A part is `latency`, `callers` or `hand-over`. `scale` is a percentage of the default duration,
//! which is about five minutes.
//!
//! Each library runs in its own process, which takes requests on stdin and times itself. That
//! allows killing a library that hangs, measuring CPU per library, and including libraries in other
//! languages. `scripts/peers.sh` installs those; missing ones are skipped and listed in the report.

mod callers;
mod child;
mod clients;
mod hand_over;
mod latency;
mod peer;
#[path = "../../support/mod.rs"]
mod support;

use support::{plot, report, samples, usage};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [child, kind, urls] = &args[..]
        && child == "child"
    {
        let urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
        return child::serve(clients::connect(kind, &urls)?);
    }
    let (mut parts, mut scale) = (Vec::new(), 100);
    for arg in &args {
        match arg.strip_prefix("scale=") {
            Some(percent) => scale = percent.parse()?,
            None => parts.push(arg.as_str()),
        }
    }
    let runs = |part: &str| parts.is_empty() || parts.contains(&part);
    if runs("latency") {
        latency::measure(scale)?;
    }
    if runs("callers") {
        callers::measure(scale)?;
    }
    if runs("hand-over") {
        hand_over::measure(scale)?;
    }
    Ok(())
}
