//! Measures acquire/release pairs per second and client CPU per pair for many callers of one
//! `Locker`, against the baseline in `support/pipelined.rs`.
//!
//! Run with `cargo bench --features tokio --bench throughput [SECONDS] [LEAST_CALLERS] [valkey]`;
//! it starts five servers. The contenders alternate every half second, so background load affects
//! all equally. With `valkey`, `QUORLOCK_SERVER` must be Valkey, and the results get their own
//! section.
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

use quorlock::{
    LocalLocker, Locker,
    testing::{Answer, Server, Servers},
};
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
    let mut section = start_section(2 * seconds)?;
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
            ["baseline", "tasks", "threads", "Builder::runtime"].map(|name| (name, Vec::new()));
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
                name.to_string(),
                callers.to_string(),
                format!("{:.0}", median(slices.iter().map(|(pairs, _)| pairs.rate()))),
                format!("{:.2}x", median(ratios)),
                format!("{:.1}", median(slices.iter().map(|(pairs, _)| pairs.cost()))),
                format!("{:.1}", median(slices.iter().map(|(_, server_cost)| *server_cost))),
            ]);
        }
    }
    let columns = ["client", "callers", "pairs/s", "ratio", "client CPU (µs)", "server CPU (µs)"];
    section.table(&columns, &rows);
    section.finish()
}

fn start_section(slices: usize) -> Result<Section> {
    let method = format!(
        "Each figure is the median of {slices} alternating runs of {} ms. CPU times are per pair.",
        SLICE.as_millis()
    );
    if !std::env::args().any(|arg| arg == "valkey") {
        let mut section = Section::new("throughput", "Throughput");
        section.paragraph(format!(
            "Tasks or threads share one `Locker` and lock distinct resources. The `Builder::runtime` \
             rows use tasks. The baseline pipelines as many locks in one loop. {method}"
        ));
        return Ok(section);
    }
    let Answer::Text(info) = Server::start()?.command(&["INFO", "server"])? else {
        return Err("INFO did not return text".into());
    };
    let version = info.lines().find_map(|line| line.strip_prefix("valkey_version:"));
    let version = version.ok_or("QUORLOCK_SERVER is not Valkey")?;
    let mut section = Section::new("throughput-valkey", "Throughput on Valkey");
    section.paragraph(format!("The [same workload](#throughput) on Valkey {version}. {method}"));
    Ok(section)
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
