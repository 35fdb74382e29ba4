//! Measures acquire and release latency of each locker API against the baseline in
//! `support/baseline.rs`, with 1, 3 and 5 nodes, over TCP and Unix sockets.
//!
//! Run with `cargo bench --bench latency [ROUNDS]`. In each round, every contender acquires and
//! releases one lock in a new random order, so background load and cache effects affect all
//! equally.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{error::Error, fmt, time::Duration};

use quorlock::{Builder, Fencing, LocalLocker, Locker, testing::Servers};
use support::{
    baseline::{Baseline, Variant},
    contenders::{Blocking, Future, Local},
    report::{Plot, Section},
    rounds::{Contenders, Run, measure, tabulate},
    samples::micros,
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new(
        "latency",
        "How far above the floor is a lock?",
        "cargo bench --bench latency",
    );
    section.paragraph(format!(
        "The floor writes prepared bytes to N sockets and reads until a majority has answered. One caller, \
         {rounds} rounds of everyone in random order; in brackets the ratio to the floor of the same rounds."
    ));
    for transport in [Transport::Tcp, Transport::Unix] {
        for nodes in [1, 3, 5] {
            let (name, servers) = (format!("N = {nodes}, {transport}"), Servers::start(nodes)?);
            let runs = measure(front_ends(&transport.urls(&servers))?, rounds)?;
            tabulate(&mut section, &name, &runs);
            if (nodes, transport) == (5, Transport::Tcp) {
                plot(&mut section, &name, &runs)?;
            }
        }
    }
    section.paragraph(
        "What was tried beside: sleeping with a deadline, as a lock must; `TCP_QUICKACK` after every read; and \
         spinning, which is `Builder::spin`. It pays where cores are idle, and costs where servers need them.",
    );
    for (transport, nodes) in [(Transport::Tcp, 5), (Transport::Unix, 1)] {
        let (name, servers) = (format!("N = {nodes}, {transport}"), Servers::start(nodes)?);
        tabulate(
            &mut section,
            &name,
            &measure(tuning_variants(&transport.urls(&servers))?, rounds)?,
        );
    }
    section.paragraph(
        "What a fencing token costs: its script on the servers, and a second round trip where it is confirmed.",
    );
    let (name, servers) = ("N = 5, TCP", Servers::start(5)?);
    tabulate(&mut section, name, &measure(fenced(&servers.tcp_urls())?, rounds)?);
    section.finish()
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Transport {
    Tcp,
    Unix,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "TCP",
            Self::Unix => "Unix",
        })
    }
}

impl Transport {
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
        ("floor", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("floor again (noise)", Box::new(Baseline::connect(urls, "again", Variant::Plain)?)),
        ("LocalLocker", Box::new(Local::new(local))),
        ("Locker, blocking", Box::new(Blocking::new(Locker::connect(urls)?))),
        ("Locker, future", Box::new(Future::new(Locker::connect(urls)?))),
    ])
}

fn tuning_variants(urls: &[String]) -> Result<Contenders> {
    let local = LocalLocker::connect(urls)?;
    let spinning = || Builder::new().nodes(urls).spin(SPIN);
    Ok(vec![
        ("floor", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("floor, deadline", Box::new(Baseline::connect(urls, "timed", Variant::Timed)?)),
        ("floor, TCP_QUICKACK", Box::new(Baseline::connect(urls, "quick", Variant::QuickAck)?)),
        ("floor, spinning", Box::new(Baseline::connect(urls, "spinning", Variant::Spinning)?)),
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
        ("floor", Box::new(Baseline::connect(urls, "floor", Variant::Plain)?)),
        ("LocalLocker", Box::new(plain)),
        ("LocalLocker, OneRoundTrip", Box::new(local(Fencing::OneRoundTrip)?)),
        ("LocalLocker, Confirmed", Box::new(local(Fencing::Confirmed)?)),
    ])
}

/// The spin duration, which exceeds a loopback round trip.
const SPIN: Duration = Duration::from_micros(500);

fn plot(section: &mut Section, name: &str, runs: &[Run]) -> Result<()> {
    let lines: Vec<_> = runs
        .iter()
        .map(|run| {
            let slowest = run.acquire.at(99.0);
            let curve = run.acquire.curve();
            let shown = curve.into_iter().filter(|point| point.0 <= micros(slowest));
            (run.name.to_string(), shown.collect())
        })
        .collect();
    let title = format!("Acquire, {name}: how many are done within a time");
    let plot = Plot { title: &title, x: "µs", y: "percent", lines: &lines };
    section.plot("latency", &plot)
}
