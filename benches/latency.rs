//! Measures acquire and release latency of each locker API against the baseline in
//! `support/baseline.rs`, with 1, 3 and 5 nodes, over TCP and Unix sockets.
//!
//! Run with `cargo bench --bench latency [ROUNDS]`. In each round, every contender acquires and
//! releases one lock in a new random order, so background load and cache effects affect all
//! equally.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{error::Error, time::Duration};

use quorlock::{Builder, Fencing, LocalLocker, Locker, testing::Servers};
use support::{
    baseline::{Baseline, Variant},
    contenders::{Blocking, Future, Local},
    plot::Plot,
    report::Section,
    rounds::{Contenders, Run, measure, tabulate},
    samples::ratio,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new("latency", "Acquire and release latency");
    section.paragraph(format!(
        "One caller and no contention. {rounds} samples per row, also in the subsections."
    ));
    for transport in [Transport::Tcp, Transport::Unix] {
        for nodes in [1, 3, 5] {
            let servers = Servers::start(nodes)?;
            let runs = measure(front_ends(&transport.urls(&servers))?, rounds)?;
            tabulate(&mut section, &transport.title(nodes), &runs);
            if (nodes, transport) == (5, Transport::Tcp) {
                summarize(&mut section, &runs)?;
                plot(&mut section, &runs)?;
            }
        }
    }
    section.heading("Spinning and socket options");
    section.paragraph(format!(
        "The baseline variants wait with a timeout, set `TCP_QUICKACK` after each read, or \
         busy-poll. The spinning lockers set `Builder::spin` to {} µs.",
        SPIN.as_micros()
    ));
    for (transport, nodes) in [(Transport::Tcp, 5), (Transport::Unix, 1)] {
        let servers = Servers::start(nodes)?;
        let runs = measure(tuning_variants(&transport.urls(&servers))?, rounds)?;
        tabulate(&mut section, &transport.title(nodes), &runs);
    }
    section.heading("Fencing tokens");
    section.paragraph(
        "`LocalLocker` in each `Fencing` mode. A fenced acquire runs a script, and `Confirmed` adds \
         a second round trip.",
    );
    let servers = Servers::start(5)?;
    let runs = measure(fenced(&servers.tcp_urls())?, rounds)?;
    tabulate(&mut section, &Transport::Tcp.title(5), &runs);
    section.finish()
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Transport {
    Tcp,
    Unix,
}

impl Transport {
    fn title(self, nodes: usize) -> String {
        let transport = if self == Self::Tcp { "TCP" } else { "Unix socket" };
        format!("{nodes} node{}, {transport}", if nodes == 1 { "" } else { "s" })
    }

    fn urls(self, servers: &Servers) -> Vec<String> {
        match self {
            Self::Tcp => servers.tcp_urls(),
            Self::Unix => servers.unix_urls(),
        }
    }
}

fn front_ends(urls: &[String]) -> Result<Contenders> {
    let local = LocalLocker::connect(urls)?; // Loads the baseline's release script.
    Ok(vec![
        ("baseline", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("baseline (repeat)", Box::new(Baseline::connect(urls, "again", Variant::Plain)?)),
        ("LocalLocker", Box::new(Local::new(local))),
        (BLOCKING, Box::new(Blocking::new(Locker::connect(urls)?))),
        ("Locker, async", Box::new(Future::new(Locker::connect(urls)?))),
    ])
}

fn tuning_variants(urls: &[String]) -> Result<Contenders> {
    let local = LocalLocker::connect(urls)?;
    let spinning = || Builder::new().nodes(urls).spin(SPIN);
    Ok(vec![
        ("baseline", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("baseline, timeout", Box::new(Baseline::connect(urls, "timed", Variant::Timed)?)),
        ("baseline, TCP_QUICKACK", Box::new(Baseline::connect(urls, "quick", Variant::QuickAck)?)),
        ("baseline, spinning", Box::new(Baseline::connect(urls, "spinning", Variant::Spinning)?)),
        ("LocalLocker", Box::new(Local::new(local))),
        ("LocalLocker, spinning", Box::new(Local::new(spinning().connect_local()?))),
        ("Locker, spinning", Box::new(Blocking::new(spinning().connect()?))),
    ])
}

fn fenced(urls: &[String]) -> Result<Contenders> {
    let local =
        |fencing| Ok::<_, Box<dyn Error>>(Local::fenced(LocalLocker::connect(urls)?, fencing));
    let plain = local(Fencing::Off)?;
    Ok(vec![
        ("baseline", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("Off", Box::new(plain)),
        ("OneRoundTrip", Box::new(local(Fencing::OneRoundTrip)?)),
        ("Confirmed", Box::new(local(Fencing::Confirmed)?)),
    ])
}

/// The spin duration, which exceeds a loopback round trip.
const SPIN: Duration = Duration::from_micros(500);

/// The contender that the summary compares with the baseline.
const BLOCKING: &str = "Locker, blocking";

fn summarize(section: &mut Section, runs: &[Run]) -> Result<()> {
    let ours = runs.iter().find(|run| run.name == BLOCKING).ok_or("no blocking run")?;
    let ratio = ratio(runs[0].acquire.median(), ours.acquire.median());
    section.summary_row("Median acquire, client overhead", [("baseline", Some(ratio))]);
    Ok(())
}

fn plot(section: &mut Section, runs: &[Run]) -> Result<()> {
    let line = |run: &Run| {
        let points = run.acquire.curve().into_iter().filter(|(_, percent)| *percent <= 99.0);
        (run.name.to_string(), points.map(|(millis, percent)| (millis * 1e3, percent)).collect())
    };
    let lines: Vec<_> = runs.iter().map(line).collect();
    let title = "Acquire latency, 5 nodes, TCP";
    section.plot("latency", &Plot::distribution(title, "Latency (µs, log scale)", &lines))
}
