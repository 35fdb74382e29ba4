//! Measures acquire/release pairs per second and client CPU per pair for many callers of one
//! `Locker`, against the baseline in `support/pipelined.rs`.
//!
//! Run with `cargo bench --bench throughput [SECONDS]`; it starts five servers. The contenders
//! alternate every half second, so background load affects all equally.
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
    usage::{Pairs, process_cpu},
};
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SLICE: Duration = Duration::from_millis(500);
const TTL: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let seconds = support::numeric_arg(0, 10, 1);
    let question = "How much does one locker do for many callers?";
    let mut section = Section::new("throughput", question, "cargo bench --bench throughput");
    section.paragraph(format!(
        "Pairs of acquire and release per second, and client CPU a pair, on five servers that share the cores; \
         {seconds} s each, in turns. The floor is one loop with prepared bytes that keeps as many locks going."
    ));
    let runtime = tokio::runtime::Builder::new_multi_thread().build()?;
    let mut rows = Vec::new();
    for callers in [1, 16, 64, 256] {
        let servers = Servers::start(5)?;
        let urls = servers.tcp_urls();
        // Loads the release script that the baseline needs.
        drop(LocalLocker::connect(&urls)?);
        let mut baseline = Pipelined::connect(&urls, callers)?;
        let locker = Locker::connect(&urls)?;
        let mut all = [
            ("floor", Pairs::default()),
            ("tasks", Pairs::default()),
            ("threads", Pairs::default()),
        ];
        for _ in 0..2 * seconds {
            all[0].1.add(measured(|| baseline.run(SLICE))?);
            all[1].1.add(measured(|| tasks(&runtime, &locker, callers))?);
            all[2].1.add(measured(|| threads(&locker, callers))?);
        }
        let baseline_rate = all[0].1.rate();
        for (name, total) in &all {
            rows.push(vec![
                format!("{callers} {name}"),
                format!("{:.0}", total.rate()),
                format!("{:.2}x", total.rate() / baseline_rate),
                format!("{:.2} µs", total.cost()),
            ]);
        }
    }
    section.table(&["callers", "pairs/s", "to the floor", "client CPU a pair"], &rows);
    section.finish()
}

fn measured(run: impl FnOnce() -> Result<u64>) -> Result<Pairs> {
    let (wall, cpu) = (Instant::now(), process_cpu());
    let count = run()?;
    Ok(Pairs { count, wall: wall.elapsed(), cpu: process_cpu() - cpu })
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
