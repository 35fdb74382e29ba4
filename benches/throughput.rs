//! Measures acquire/release pairs per second and client CPU per pair for many callers of one
//! `Locker`, against the baseline in `support/pipelined.rs`.
//!
//! Run with `cargo bench --features tokio --bench throughput [SECONDS] [LEAST_CALLERS]`; it starts
//! five servers. The contenders alternate every half second, so background load affects all equally.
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
    usage::{Pairs, process_cpu, server_cpu},
};
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SLICE: Duration = Duration::from_millis(500);
const TTL: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let seconds = support::numeric_arg(0, 10, 1);
    let least = support::numeric_arg(1, 1, 1);
    let question = "How much does one locker do for many callers?";
    let command = "cargo bench --features tokio --bench throughput";
    let mut section = Section::new("throughput", question, command);
    section.paragraph(format!(
        "Acquire/release pairs per second and CPU per pair, on five servers that share the cores. Each figure is the \
         median of {} alternating half-second runs. The floor is one loop with prepared bytes that cycles as many locks.",
        2 * seconds
    ));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let mut rows = Vec::new();
    for callers in [1, 16, 64, 256].into_iter().filter(|callers| *callers >= least) {
        let servers = Servers::start(5)?;
        let urls = servers.tcp_urls();
        // Loads the release script that the baseline needs.
        drop(LocalLocker::connect(&urls)?);
        let mut baseline = Pipelined::connect(&urls, callers)?;
        let locker = Locker::connect(&urls)?;
        let mut all =
            ["floor", "tasks", "threads", "tasks, Builder::runtime"].map(|name| (name, Vec::new()));
        let inside = Locker::builder().nodes(&urls).runtime(runtime.handle().clone()).connect()?;
        for _ in 0..2 * seconds {
            all[0].1.push(measured(&servers, || baseline.run(SLICE))?);
            all[1].1.push(measured(&servers, || tasks(&runtime, &locker, callers))?);
            all[2].1.push(measured(&servers, || threads(&locker, callers))?);
            all[3].1.push(measured(&servers, || tasks(&runtime, &inside, callers))?);
        }
        for (name, slices) in &all {
            let ratios = slices.iter().zip(&all[0].1).map(|(it, base)| it.0.rate() / base.0.rate());
            rows.push(vec![
                format!("{callers} {name}"),
                format!("{:.0}", median(slices.iter().map(|(pairs, _)| pairs.rate()))),
                format!("{:.2}x", median(ratios)),
                format!("{:.2} µs", median(slices.iter().map(|(pairs, _)| pairs.cost()))),
                format!("{:.2} µs", median(slices.iter().map(|(_, server_cost)| *server_cost))),
            ]);
        }
    }
    let columns = ["callers", "pairs/s", "to the floor", "client CPU per pair", "CPU per server"];
    section.table(&columns, &rows);
    section.finish()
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

fn tasks(runtime: &Runtime, locker: &Locker, callers: usize) -> Result<u64> {
    let stop = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..callers)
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

fn threads(locker: &Locker, callers: usize) -> Result<u64> {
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
            (0..callers).map(|caller| scope.spawn(move || work(caller))).collect();
        thread::sleep(SLICE);
        stop.store(true, Ordering::Relaxed);
        let mut pairs = 0;
        for thread in threads {
            pairs += thread.join().map_err(|_| "a caller panicked")?;
        }
        Ok(pairs)
    })
}
