//! Measures latency over TLS against the baseline in `support/baseline.rs` on TLS sockets. Also
//! measures latency with a failed node, and while nodes reconnect, because TLS handshakes run on
//! the thread that drives the event loop.
//!
//! Run with `cargo bench --features tls-ring --bench tls [ROUNDS]`.
#![allow(clippy::as_conversions, clippy::unwrap_used)] // Casts only compute printed statistics.

#[path = "../tests/support/authority.rs"]
#[allow(dead_code, unreachable_pub)]
mod authority;
mod support;

use std::{
    error::Error,
    io,
    time::{Duration, Instant},
};

use authority::Authority;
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

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let rounds = std::env::args().filter_map(|arg| arg.parse().ok()).next().unwrap_or(5_000);
    let command = "cargo bench --features tls-ring --bench tls";
    let mut section = Section::new("tls", "What does TLS cost?", command);
    section.paragraph(format!(
        "The floor is the same bare loop, with TLS 1.3 by the same library around its sockets. {rounds} rounds of \
         everyone in random order; in brackets the ratio to the floor of the same rounds."
    ));
    let authority = Authority::new();
    let (encrypted, clear) = (authority.servers(5), Servers::start(5)?);
    let runs = measure(front_ends(&authority, &encrypted, &clear)?, rounds)?;
    tabulate(&mut section, "N = 5, TLS", &runs);
    let [full, resumed] = tls::handshake_cpu(&encrypted.tcp_urls()[0], &authority.ca())?;
    section.paragraph(format!(
        "A handshake computes for {:.0} µs at the client, and for {:.0} µs where it resumes a session (medians). A lock \
         waits for one of them at most, whatever number of nodes is connected to.",
        micros(full),
        micros(resumed)
    ));
    section.paragraph(
        "A lock while two of five nodes are connected to again, which is before each of these rounds; in brackets the \
         ratio to the rounds between, before which nothing happens.",
    );
    let mut rows = Vec::new();
    for (name, servers) in [("TLS", &encrypted), ("clear text", &clear)] {
        let locker = tolerant_builder(&urls(&authority, servers)).connect_local()?;
        let [calm, busy] = reconnecting(&locker, servers, rounds / 5)?;
        rows.push(vec![
            name.into(),
            format_with_ratio(busy.median(), calm.median()),
            format_with_ratio(busy.p99(), calm.p99()),
        ]);
    }
    section.table(&["N = 5, two connected to again", "acquire, median", "p99"], &rows);
    let mut rows = Vec::new();
    for (name, fault) in FAULTS {
        let [healthy, faulty] = with_fault(&authority, &encrypted, fault, rounds)?;
        rows.push(vec![
            name.into(),
            format_with_ratio(faulty.median(), healthy.median()),
            format_with_ratio(faulty.p99(), healthy.p99()),
        ]);
    }
    section.paragraph(
        "A lock with one node of five in trouble, in turns with one on five nodes that are well; in brackets the ratio.",
    );
    section.table(&["N = 5, TLS, one node of five", "acquire, median", "p99"], &rows);
    section.finish()
}

type Fault = fn(&mut Server) -> io::Result<()>;

const FAULTS: [(&str, Fault); 3] = [
    ("healthy (noise)", |_| Ok(())),
    ("stopped (SIGSTOP)", |server| server.pause()),
    ("refusing connections", Server::kill),
];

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
        ("floor", Box::new(baseline("floor")?)),
        ("floor again (noise)", Box::new(baseline("again")?)),
        ("LocalLocker", Box::new(Local::new(local))),
        ("Locker, blocking", Box::new(Blocking::new(tolerant_builder(&with).connect()?))),
        ("Locker, future", Box::new(Future::new(tolerant_builder(&with).connect()?))),
        ("floor, clear text", Box::new(Baseline::connect(&without, "floor", Variant::Plain)?)),
        ("LocalLocker, clear text", Box::new(Local::new(local_without))),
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
