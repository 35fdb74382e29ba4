//! Measures the capacity of one `Locker`: its pairs per second and CPU time beside the baseline in
//! `support/pipelined.rs`, and its memory per held lock.
//!
//! Run with `cargo bench --features tokio --bench throughput`. The contenders alternate every half
//! second, so background load affects all equally.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{LocalLocker, Locker, testing::Servers};
use support::{
    pipelined::Pipelined,
    report::Section,
    usage::{Pairs, info, process_cpu, resident, server_cpu},
};
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CALLERS: usize = 256;
const SLICE: Duration = Duration::from_millis(500);
const TTL: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let (slices, locks) = if support::is_test() { (1, 1000) } else { (5, 50_000) };
    // This comes first, because memory that other measurements have freed would hide the growth.
    let memory = memory_per_lock(locks)?;
    let mut section = Section::new("throughput", "Capacity");
    section.paragraph(format!(
        "{CALLERS} tokio tasks or threads share one `Locker` and take plain locks on distinct \
         resources. The `Builder::runtime` row uses tasks. The baseline pipelines {CALLERS} locks \
         in one loop.\n\n\
         Each figure is the median of {slices} alternating runs of {} ms. The ratio compares each \
         run's rate with the baseline's. CPU times are per pair and server.\n\n\
         Many callers minimize CPU times, because their commands wake a server together. \
         `make load` measures the higher cost of other lock kinds, lower rates and separate \
         lockers. For contended locks, see [Server cost of waiting](#server-cost-of-waiting).",
        SLICE.as_millis()
    ));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    // Loads the release script that the baseline needs.
    drop(LocalLocker::connect(&urls)?);
    let mut baseline = Pipelined::connect(&urls, CALLERS)?;
    let locker = Locker::connect(&urls)?;
    let mut all =
        ["baseline", "tasks", "threads", "Builder::runtime"].map(|name| (name, Vec::new()));
    let inside = Locker::builder().nodes(&urls).runtime(runtime.handle().clone()).connect()?;
    for _ in 0..slices {
        all[0].1.push(measured(&servers, || baseline.run(SLICE))?);
        all[1].1.push(measured(&servers, || tasks(&runtime, &locker))?);
        all[2].1.push(measured(&servers, || threads(&locker))?);
        all[3].1.push(measured(&servers, || tasks(&runtime, &inside))?);
    }
    let mut rows = Vec::new();
    for (name, slices) in &all {
        let ratios = slices.iter().zip(&all[0].1).map(|(it, base)| it.0.rate() / base.0.rate());
        rows.push(vec![
            name.to_string(),
            format!("{:.0}", median(slices.iter().map(|(pairs, _)| pairs.rate()))),
            format!("{:.2}x", median(ratios)),
            format!("{:.1}", median(slices.iter().map(|(pairs, _)| pairs.cost()))),
            format!("{:.1}", median(slices.iter().map(|(_, server_cost)| *server_cost))),
        ]);
    }
    let columns = ["client", "pairs/s", "ratio", "client CPU (µs)", "server CPU (µs)"];
    section.table(&columns, &rows);
    section.paragraph(format!(
        "One `Locker` holds {locks} locks with names like `lock-12345` on one node. The figures are \
         the growth of its resident memory, guards included, and of the server's `used_memory`."
    ));
    section.table(&["memory", "bytes per lock"], &memory);
    section.finish()
}

/// Holds `locks` locks, and returns the table rows of the client and the server.
fn memory_per_lock(locks: usize) -> Result<[Vec<String>; 2]> {
    let servers = Servers::start(1)?;
    let locker = Locker::connect(servers.tcp_urls())?;
    let hold = |prefix: &str, count: usize| {
        let acquire = |index| locker.lock(format!("{prefix}-{index}")).ttl(TTL).try_acquire();
        (0..count).map(acquire).collect::<std::result::Result<Vec<_>, _>>()
    };
    let usage = || -> Result<_> {
        let [server] = info(&servers[0], "memory", ["used_memory:"])?;
        Ok([resident()? as f64, server])
    };
    // The first locks also pay for one-time allocations.
    let first = hold("first", 1000)?;
    let before = usage()?;
    let _guards = hold("lock", locks)?;
    let after = usage()?;
    if !first[0].is_valid() {
        return Err("locks expired before their memory was measured".into());
    }
    let row = |name: &str, index: usize| {
        vec![name.into(), format!("{:.0}", (after[index] - before[index]) / locks as f64)]
    };
    Ok([row("client", 0), row("server", 1)])
}

/// Runs one slice. Returns its pairs, and the microseconds of CPU that a server spent on each.
fn measured(servers: &Servers, run: impl FnOnce() -> Result<u64>) -> Result<(Pairs, f64)> {
    let (before, wall, cpu) = (server_cpu(servers)?, Instant::now(), process_cpu());
    let count = run()?;
    let pairs = Pairs { count, wall: wall.elapsed(), cpu: process_cpu() - cpu };
    let micros = (server_cpu(servers)? - before).as_secs_f64() * 1e6;
    Ok((pairs, micros / servers.len() as f64 / count as f64))
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn tasks(runtime: &Runtime, locker: &Locker) -> Result<u64> {
    let stop = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..CALLERS)
        .map(|caller| {
            let (locker, stop) = (locker.clone(), stop.clone());
            runtime.spawn(async move {
                let (resource, mut pairs) = (format!("task-{caller}"), 0);
                while !stop.load(Ordering::Relaxed) {
                    let guard = locker.lock(&resource).ttl(TTL).try_acquire_async().await;
                    guard.expect("acquires").release_async().await.expect("releases");
                    pairs += 1;
                }
                pairs
            })
        })
        .collect();
    thread::sleep(SLICE);
    stop.store(true, Ordering::Relaxed);
    let mut pairs = 0;
    for task in tasks {
        pairs += runtime.block_on(task)?;
    }
    Ok(pairs)
}

fn threads(locker: &Locker) -> Result<u64> {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop = &stop;
        let work = move |caller: usize| {
            let (resource, mut pairs) = (format!("thread-{caller}"), 0);
            while !stop.load(Ordering::Relaxed) {
                let guard = locker.lock(&resource).ttl(TTL).try_acquire().expect("acquires");
                guard.release().expect("releases");
                pairs += 1;
            }
            pairs
        };
        let threads: Vec<_> =
            (0..CALLERS).map(|caller| scope.spawn(move || work(caller))).collect();
        thread::sleep(SLICE);
        stop.store(true, Ordering::Relaxed);
        let mut pairs = 0;
        for thread in threads {
            pairs += thread.join().map_err(|_| "a caller panicked")?;
        }
        Ok(pairs)
    })
}
