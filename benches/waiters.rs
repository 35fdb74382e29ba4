//! Measures the handoff latency of a contended lock, with and without invalidation notifications.
//!
//! Run with `cargo bench --bench waiters [WAITERS]`. First, that many waiters in four processes
//! each hold one resource for a millisecond. Then one holder and one waiter use separate lockers,
//! with a 10 ms delay to every node.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use quorlock::{
    Locker,
    internal::clock,
    testing::{
        Answer, Servers,
        proxy::{Plan, Proxy},
    },
};
use support::{report::Section, samples::format_with_ratio};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PROCESSES: usize = 4;
const WAIT: Duration = Duration::from_secs(120);

fn main() -> Result<()> {
    if let Ok(urls) = std::env::var("QUORLOCK_BENCH_URLS") {
        return wait_in_child(&urls);
    }
    let waiters = support::numeric_arg(0, 1000, 100);
    let mut section = Section::new("waiters", "Notifications and polling");
    section.paragraph(format!(
        "{waiters} waiters in {PROCESSES} processes each hold one resource once, for 1 ms. Ratios are \
         to the median uncontended acquire. Commands are per node and handoff, and include calls \
         within scripts."
    ));
    let rows = [many(waiters, true)?, many(waiters, false)?];
    section.table(&["waiters", "samples", "handoff (µs)", "p99", "commands"], &rows);
    section.paragraph(
        "One holder and one waiter use separate lockers, with a 10 ms delay to every node.",
    );
    section.table(&["waiter", "samples", "handoff (µs)", "max"], &[far(true)?, far(false)?]);
    section.finish()
}

/// Measures handoffs among `waiters` waiters in several processes, and returns the table row.
fn many(waiters: usize, tracking: bool) -> Result<Vec<String>> {
    let servers = Servers::start(5)?;
    let trip = round_trip(&servers)?;
    let commands = |servers: &Servers| -> Result<i64> {
        let Answer::Text(info) = servers[0].command(&["INFO", "stats"])? else {
            return Err("no INFO".into());
        };
        let line = info.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
        Ok(line.ok_or("no such line")?.trim().parse()?)
    };
    let before = commands(&servers)?;
    let children: Vec<_> = (0..PROCESSES)
        .map(|_| {
            Command::new(std::env::current_exe()?)
                .env("QUORLOCK_BENCH_URLS", servers.tcp_urls().join(","))
                .env("QUORLOCK_BENCH_WAITERS", (waiters / PROCESSES).to_string())
                .env("QUORLOCK_BENCH_TRACKING", tracking.to_string())
                .stdout(Stdio::piped())
                .spawn()
        })
        .collect::<std::io::Result<_>>()?;
    // The start and end of each hold, on a clock that all processes share.
    let mut holds: Vec<(u64, u64)> = Vec::new();
    for mut child in children {
        let lines = BufReader::new(child.stdout.take().ok_or("no stdout")?).lines();
        for line in lines {
            let line = line?;
            let (from, to) = line.split_once(' ').ok_or("not a hold")?;
            holds.push((from.parse()?, to.parse()?));
        }
        child.wait()?;
    }
    holds.sort_unstable();
    let overlaps = holds.windows(2).filter(|pair| pair[1].0 < pair[0].1).count();
    let gap = |pair: &[(u64, u64)]| Duration::from_nanos(pair[1].0.saturating_sub(pair[0].1));
    let mut gaps: Vec<_> = holds.windows(2).map(gap).collect();
    gaps.sort_unstable();
    let hand_overs = i64::try_from(gaps.len())?;
    if holds.len() < waiters || overlaps > 0 {
        return Err(format!("{} of {waiters} served, {overlaps} overlaps", holds.len()).into());
    }
    Ok(vec![
        label(tracking),
        hand_overs.to_string(),
        format_with_ratio(gaps[gaps.len() / 2], trip),
        format_with_ratio(gaps[gaps.len() * 99 / 100], trip),
        ((commands(&servers)? - before) / hand_overs).to_string(),
    ])
}

fn label(tracking: bool) -> String {
    if tracking { "notified" } else { "polling" }.into()
}

fn wait_in_child(urls: &str) -> Result<()> {
    let waiters: usize = std::env::var("QUORLOCK_BENCH_WAITERS")?.parse()?;
    let tracking = std::env::var("QUORLOCK_BENCH_TRACKING")? == "true";
    let locker = Locker::builder().nodes(urls.split(',')).tracking(tracking).connect()?;
    let holds = std::thread::scope(|scope| {
        let wait = || -> std::result::Result<(u64, u64), quorlock::AcquireError> {
            let guard = locker.lock("contended").timeout(WAIT).acquire()?;
            let from = clock::now().as_nanos();
            std::thread::sleep(Duration::from_millis(1));
            let to = clock::now().as_nanos();
            drop(guard);
            Ok((from, to))
        };
        let waiters: Vec<_> = (0..waiters).map(|_| scope.spawn(wait)).collect();
        waiters.into_iter().map(|waiter| waiter.join()).collect::<Vec<_>>()
    });
    let mut out = std::io::stdout().lock();
    for hold in holds {
        let (from, to) = hold.map_err(|_| "a waiter panicked")??;
        writeln!(out, "{from} {to}")?;
    }
    drop(out);
    locker.close(Duration::from_secs(1))?;
    Ok(())
}

/// Returns the median latency of an uncontended acquire.
fn round_trip(servers: &Servers) -> Result<Duration> {
    let locker = Locker::connect(servers.tcp_urls())?;
    let mut trips = Vec::new();
    for _ in 0..200 {
        let guard = locker.lock("free").timeout(WAIT).acquire()?;
        trips.push(guard.attempt().elapsed());
        guard.release()?;
    }
    trips.sort_unstable();
    Ok(trips[trips.len() / 2])
}

/// Measures handoffs from one holder to one waiter over high-latency links, and returns the table
/// row.
fn far(tracking: bool) -> Result<Vec<String>> {
    const ROUNDS: usize = 40;
    let servers = Servers::start(5)?;
    let proxies: Vec<_> = servers
        .iter()
        .map(|server| Proxy::start(server.tcp_url()))
        .collect::<std::io::Result<_>>()?;
    let locker = || {
        let nodes = Locker::builder().nodes(proxies.iter().map(Proxy::url));
        nodes.tracking(tracking).connect()
    };
    let (ours, theirs) = (locker()?, locker()?);
    for proxy in &proxies {
        proxy.set_live(Plan::delay(Duration::from_millis(10)));
    }
    let (mut times, mut trips) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let guard = ours.lock("far").timeout(WAIT).acquire()?;
        trips.push(guard.attempt().elapsed());
        std::thread::scope(|scope| -> Result<()> {
            let waiter = scope.spawn(|| {
                let guard = theirs.lock("far").timeout(WAIT).acquire();
                (Instant::now(), guard)
            });
            std::thread::sleep(Duration::from_millis(300));
            let released = Instant::now();
            drop(guard);
            let (acquired, guard) = waiter.join().map_err(|_| "the waiter panicked")?;
            guard?.release()?;
            times.push(acquired - released);
            Ok(())
        })?;
    }
    times.sort_unstable();
    trips.sort_unstable();
    let trip = trips[ROUNDS / 2];
    Ok(vec![
        label(tracking),
        ROUNDS.to_string(),
        format_with_ratio(times[ROUNDS / 2], trip),
        format_with_ratio(times[ROUNDS - 1], trip),
    ])
}
