//! Measures acquire latency against offered load, for quorlock and rslock, on loopback and at a 1
//! ms round trip.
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
        plot::{Plot, Scale},
        report::{NO_FIGURE, Section},
        samples::millis,
    },
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The offered loads, in locks per second.
const RATES: [u32; 5] = [2_000, 5_000, 10_000, 20_000, 40_000];

fn main() -> Result<()> {
    let samples: u32 = support::numeric_arg(0, 10_000, 200);
    let mut section = Section::new("open-loop", "Latency under load");
    section.paragraph(
        "Tokio tasks arrive at a fixed rate (open loop) and lock distinct resources. Latency runs \
         from the scheduled arrival to the guard, so it includes waking the load generator. Cells \
         are p50/p99/p99.9 in milliseconds. A client is overloaded if it falls 1 s behind or more \
         than 0.1 % of its acquires fail, and is then not run at higher rates. quorlock's node \
         timeout is 500 ms, so that delays count as latency.",
    );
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
        // Higher rates run for longer than the samples need, so that a backlog can build up.
        let count = samples.max((u64::from(rate) * u64::from(samples) / 5_000).try_into()?);
        let mut row = vec![format!("{rate}/s"), count.to_string()];
        for (index, kind) in Kind::ALL.into_iter().enumerate() {
            if is_overloaded[index] {
                row.push(NO_FIGURE.into());
            } else if let Some(sorted) = load::offer(&Client::connect(kind, urls)?, rate, count) {
                let cells = [50.0, 99.0, 99.9].map(|at| format!("{:.2}", millis(sorted.at(at))));
                row.push(cells.join("/"));
                lines[index].1.push((f64::from(rate), millis(sorted.p99())));
            } else {
                is_overloaded[index] = true;
                row.push("overloaded".into());
            }
        }
        rows.push(row);
    }
    section.table(&[&[network, "samples"][..], &Kind::ALL.map(Kind::name)].concat(), &rows);
    let plot = Plot {
        title: &format!("Acquire latency under load, {network}"),
        x: "Offered load (locks per second, log scale)",
        y: "p99 latency (ms, log scale)",
        y_scale: Scale::Logarithmic,
        lines: &lines,
    };
    section.plot(plot_name, &plot)
}
