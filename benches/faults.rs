//! Measures acquire and release latency with one of five nodes stopped, silent, slow or down,
//! relative to five healthy nodes.
//!
//! Run with `cargo bench --bench faults [ROUNDS]`. Healthy and faulty rounds alternate, so
//! background load affects both equally. Both groups of servers, and a proxy if the fault needs
//! one, share the machine's cores.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    time::{Duration, Instant},
};

use quorlock::{
    LocalLocker,
    testing::{
        Servers,
        proxy::{Plan, Proxy},
    },
};
use support::{
    report::Section,
    samples::{Samples, format_with_ratio},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The URLs to connect to and, if the fault needs one, a proxy with the plan to apply after
/// connecting.
type Broken = (Vec<String>, Option<(Proxy, Plan)>);

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new("faults", "Node failures");
    section.paragraph(format!(
        "`LocalLocker` with one faulty node of five. Ratios are to five healthy nodes, measured in \
         alternation. {rounds} samples per row."
    ));
    let mut rows = Vec::new();
    let mut with = |name: &str, break_one: fn(&mut Servers) -> Result<Broken>| {
        rows.push(measure(name, rounds, break_one)?);
        Result::Ok(())
    };
    with("none", |servers| Ok((servers.tcp_urls(), None)))?;
    with("stopped (SIGSTOP)", |servers| {
        servers[4].pause()?;
        Ok((servers.tcp_urls(), None))
    })?;
    with("silent (proxy)", |servers| proxied(servers, Plan::silent()))?;
    with("20 ms delay (proxy)", |servers| {
        proxied(servers, Plan::delay(Duration::from_millis(20)))
    })?;
    with("down", |servers| {
        servers[4].kill()?;
        Ok((servers.tcp_urls(), None))
    })?;
    let columns = ["fault", "acquire (µs)", "p99", "release (µs)", "p99"];
    section.table(&columns, &rows);
    section.finish()
}

fn proxied(servers: &Servers, plan: Plan) -> Result<Broken> {
    let proxy = Proxy::start(servers[4].tcp_url())?;
    let mut urls = servers.tcp_urls();
    urls[4] = proxy.url();
    Ok((urls, Some((proxy, plan))))
}

fn measure(
    name: &str,
    rounds: usize,
    break_one: fn(&mut Servers) -> Result<Broken>,
) -> Result<Vec<String>> {
    let (healthy, mut broken) = (Servers::start(5)?, Servers::start(5)?);
    let good = LocalLocker::connect(healthy.tcp_urls())?;
    let (urls, proxy) = break_one(&mut broken)?;
    let bad = LocalLocker::connect(urls)?;
    if let Some((proxy, plan)) = &proxy {
        proxy.set_live(plan.clone());
    }
    let (mut with, mut without) = (Times::default(), Times::default());
    for _ in 0..rounds {
        without.round(&good)?;
        with.round(&bad)?;
    }
    let mut row = vec![name.to_string()];
    for (with, without) in [(with.acquire, without.acquire), (with.release, without.release)] {
        let (with, without) = (with.sorted(), without.sorted());
        row.push(format_with_ratio(with.median(), without.median()));
        row.push(format_with_ratio(with.p99(), without.p99()));
    }
    Ok(row)
}

#[derive(Default)]
struct Times {
    acquire: Samples,
    release: Samples,
}

impl Times {
    fn round(&mut self, locker: &LocalLocker) -> Result<()> {
        let start = Instant::now();
        let guard = locker.lock("bench").try_acquire()?;
        let held = Instant::now();
        guard.release()?;
        self.acquire.add(held - start);
        self.release.add(held.elapsed());
        Ok(())
    }
}
