//! Measures acquire latency against offered load, beside rslock, on loopback and at a 1 ms round
//! trip.
//!
//! Run from the repository root:
//!
//! ```text
//! cargo run --release --manifest-path benches/peers/Cargo.toml --bin open_loop [SAMPLES]
//! ```

mod client;
mod load;
#[path = "../contention/relay/mod.rs"]
#[allow(dead_code)] // This benchmark does not read the relay's statistics.
mod relay;
#[path = "../../../../support/mod.rs"]
mod support;

use std::{net::Ipv4Addr, time::Duration};

use quorlock::testing::{Server, Servers};

use crate::{
    client::{Client, Kind},
    relay::{Relay, Route},
    support::{
        report::{Plot, Section},
        samples::micros,
    },
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The offered loads, in locks per second.
const RATES: [u32; 5] = [2_000, 5_000, 10_000, 20_000, 40_000];

fn main() -> Result<()> {
    let samples: u32 = support::numeric_arg(0, 10_000, 200);
    let command = "cargo run --release --manifest-path benches/peers/Cargo.toml --bin open_loop";
    let mut section = Section::new("open-loop", "How does latency grow with load?", command);
    section.paragraph(format!(
        "Tokio tasks arrive at a fixed rate, whether or not earlier ones have finished. Each acquires and releases its \
         own resource on five servers that share the cores. The latency runs from the intended arrival to the guard, \
         so it includes waking the load generator. Each row has at least {samples} samples. A client is overloaded \
         if it falls a second behind, or if more than one acquire in a thousand fails."
    ));
    let servers = Servers::start(5)?;
    measure(&mut section, ("loopback", "open-loop"), &servers.tcp_urls(), samples)?;
    let route = |server: &Server| Route {
        server: (Ipv4Addr::LOCALHOST, server.port()).into(),
        round_trip: Duration::from_millis(1),
        is_redis: false,
    };
    let relay = Relay::start(servers.iter().map(route).collect())?;
    let urls: Vec<_> = relay.addresses().iter().map(|it| format!("redis://{it}")).collect();
    measure(&mut section, ("1 ms round trip", "open-loop-1ms"), &urls, samples)?;
    section.finish()
}

/// Measures every client at every rate until it is overloaded, and adds a table and a plot.
fn measure(
    section: &mut Section,
    (network, plot_name): (&str, &str),
    urls: &[String],
    samples: u32,
) -> Result<()> {
    let mut lines = Kind::ALL.map(|kind| (kind.name().to_owned(), Vec::new()));
    let mut is_overloaded = [false; Kind::ALL.len()];
    let mut rows = Vec::new();
    for rate in RATES {
        for (index, kind) in Kind::ALL.into_iter().enumerate() {
            // Higher rates run for longer than the samples need, so that a backlog can build up.
            let count = samples.max((u64::from(rate) * u64::from(samples) / 5_000).try_into()?);
            let latencies = match is_overloaded[index] {
                true => None,
                false => load::offer(&Client::connect(kind, urls)?, rate, count),
            };
            let mut row = vec![format!("{rate}/s, {}", kind.name())];
            match latencies {
                Some(sorted) => {
                    row.extend(
                        [50.0, 99.0, 99.9].map(|at| format!("{:.0} µs", micros(sorted.at(at)))),
                    );
                    lines[index].1.push((f64::from(rate), micros(sorted.p99())));
                }
                None => {
                    is_overloaded[index] = true;
                    row.extend(["overloaded", "", ""].map(String::from));
                }
            }
            rows.push(row);
        }
    }
    section.table(&[network, "p50", "p99", "p99.9"], &rows);
    let title = format!("p99 acquire latency against offered load, {network}");
    section.plot(plot_name, &Plot { title: &title, x: "locks per second", y: "µs", lines: &lines })
}
