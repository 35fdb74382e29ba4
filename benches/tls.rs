//! Measures latency over TLS against the baseline in `support/baseline.rs` on TLS sockets. Also
//! measures latency with a failed node, and while nodes reconnect, because TLS handshakes run on
//! the thread that drives the event loop.
//!
//! Run with `cargo bench --features tls-ring --bench tls [ROUNDS]`.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    io,
    time::{Duration, Instant},
};

use quorlock::{
    Builder, LocalLocker,
    testing::{Answer, Server, Servers},
};
use support::{
    baseline::{Baseline, Variant},
    contenders::{Blocking, Future, Local},
    report::Section,
    rounds::{Contenders, measure, tabulate},
    samples::{Samples, Sorted, format_with_ratio, micros},
    tls,
};
use test_support::authority::Authority;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let mut section = Section::new("tls", "TLS");
    section.paragraph(format!(
        "TLS 1.3 through rustls, which the baseline also uses. {rounds} samples per row."
    ));
    let authority = Authority::new();
    let (encrypted, clear) = (authority.servers(5), Servers::start(5)?);
    let runs = measure(front_ends(&authority, &encrypted, &clear)?, rounds)?;
    tabulate(&mut section, "client", &runs);
    let [full, resumed] = tls::handshake_cpu(&encrypted.tcp_urls()[0], &authority.ca())?;
    section.paragraph(format!(
        "A full handshake takes {:.0} µs of client CPU, and a resumed one {:.0} µs (medians of {}).",
        micros(full),
        micros(resumed),
        tls::HANDSHAKES
    ));
    section.paragraph(format!(
        "Acquires just after two of five nodes closed their connections. Ratios are to undisturbed \
         acquires. {} samples per row.",
        rounds / 5
    ));
    let mut rows = Vec::new();
    for (name, servers) in [("TLS", &encrypted), ("plaintext", &clear)] {
        let locker = tolerant_builder(&urls(&authority, servers)).connect_local()?;
        let [calm, busy] = reconnecting(&locker, servers, rounds / 5)?;
        rows.push(vec![
            name.into(),
            format_with_ratio(busy.median(), calm.median()),
            format_with_ratio(busy.p99(), calm.p99()),
        ]);
    }
    section.table(&["reconnecting", "acquire (µs)", "p99"], &rows);
    let mut rows = Vec::new();
    for (name, fault) in FAULTS {
        let [healthy, faulty] = with_fault(&authority, &encrypted, fault, rounds)?;
        rows.push(vec![
            name.into(),
            format_with_ratio(faulty.median(), healthy.median()),
            format_with_ratio(faulty.p99(), healthy.p99()),
        ]);
    }
    section.paragraph(format!(
        "Acquires over TLS with one faulty node of five. Ratios are to five healthy nodes. {rounds} \
         samples per row."
    ));
    section.table(&["fault", "acquire (µs)", "p99"], &rows);
    section.finish()
}

type Fault = fn(&mut Server) -> io::Result<()>;

const FAULTS: [(&str, Fault); 3] =
    [("none", |_| Ok(())), ("stopped (SIGSTOP)", |server| server.pause()), ("down", Server::kill)];

/// Returns a builder with a long node timeout, because this many servers can overload the machine.
fn tolerant_builder(urls: &[String]) -> Builder {
    Builder::new().nodes(urls).node_timeout(Duration::from_secs(10))
}

fn urls(authority: &Authority, servers: &Servers) -> Vec<String> {
    let url = |url: String| if url.starts_with("rediss") { authority.trusted(&url) } else { url };
    servers.tcp_urls().into_iter().map(url).collect()
}

fn front_ends(authority: &Authority, encrypted: &Servers, clear: &Servers) -> Result<Contenders> {
    let (with, without) = (urls(authority, encrypted), urls(authority, clear));
    let local = tolerant_builder(&with).connect_local()?; // Loads the baseline's release script.
    let local_without = tolerant_builder(&without).connect_local()?;
    let baseline = |resource| {
        let streams =
            encrypted.tcp_urls().into_iter().map(|url| tls::connect(&url, &authority.ca()));
        Baseline::on(streams.collect::<Result<_>>()?, resource, Variant::Plain)
    };
    Ok(vec![
        ("baseline", Box::new(baseline("floor")?)),
        ("baseline (repeat)", Box::new(baseline("again")?)),
        ("LocalLocker", Box::new(Local::new(local))),
        ("Locker, blocking", Box::new(Blocking::new(tolerant_builder(&with).connect()?))),
        ("Locker, async", Box::new(Future::new(tolerant_builder(&with).connect()?))),
        ("baseline, plaintext", Box::new(Baseline::connect(&without, "floor", Variant::Plain)?)),
        ("LocalLocker, plaintext", Box::new(Local::new(local_without))),
    ])
}

/// Returns the acquire latencies on the `healthy` servers and on an equal group with `fault`
/// applied to one node.
fn with_fault(
    authority: &Authority,
    healthy: &Servers,
    fault: Fault,
    rounds: usize,
) -> Result<[Sorted; 2]> {
    let mut faulty = authority.servers(healthy.len());
    let connect = |servers| tolerant_builder(&urls(authority, servers)).connect_local();
    let lockers = [connect(healthy)?, connect(&faulty)?];
    fault(&mut faulty[0])?;
    let mut samples = [Samples::default(), Samples::default()];
    for _ in 0..rounds {
        for (locker, samples) in lockers.iter().zip(&mut samples) {
            let started = Instant::now();
            let guard = locker.lock("r").try_acquire()?;
            samples.add(started.elapsed());
            guard.release()?;
        }
    }
    Ok(samples.map(Samples::sorted))
}

/// Returns the acquire latencies in undisturbed rounds and in rounds just after two nodes closed
/// their connections.
fn reconnecting(locker: &LocalLocker, servers: &Servers, rounds: usize) -> Result<[Sorted; 2]> {
    let mut samples = [Samples::default(), Samples::default()];
    for round in 0..2 * rounds {
        let is_busy = round % 2 == 1;
        if is_busy {
            for server in &servers[3..] {
                let words = ["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"];
                assert!(matches!(server.command(&words)?, Answer::Integer(_)));
            }
        }
        let started = Instant::now();
        let guard = locker.lock("r").try_acquire()?;
        samples[usize::from(is_busy)].add(started.elapsed());
        guard.release()?;
        // Wait for both nodes to reconnect.
        while locker.lock("r").try_acquire()?.attempt().failed() > 0 {}
        locker.flush(Duration::from_secs(1));
    }
    Ok(samples.map(Samples::sorted))
}
