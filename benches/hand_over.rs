//! Measures the handoff latency between callers of one `Locker`, the fairness between two lockers,
//! and the throughput of a heavily contended lock.
//!
//! Run with `cargo bench --bench hand_over [ROUNDS]`; it starts five servers. Batches of handoffs
//! alternate with uncontended acquires, so background load affects both equally.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{Builder, LockGuard, LockRequest, Locker, testing::Servers};
use support::{
    report::Section,
    samples::{Samples, format_with_ratio},
};
use tokio::runtime::Runtime;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CALLERS: usize = 4;
const BATCH: usize = 50;

/// The hold times to measure. The first is long enough for other callers to find the lock taken.
/// The second also exceeds the time for which a caller runs the event loop for others.
const HOLDS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(20)];

const CROWD: usize = 256;
const CROWD_TIME: Duration = Duration::from_secs(2);

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 1_000, BATCH);
    let mut section = Section::new("hand_over", "Handoff within a process");
    section.paragraph(format!(
        "{CALLERS} callers of one `Locker` contend for one resource. Ratios are to an uncontended \
         acquire after an equal pause. The wake-up rows only wake a thread, without a lock."
    ));
    let mut rows = Vec::new();
    for hold in HOLDS {
        rows.extend(hand_overs(hold, rounds)?);
    }
    section.table(&["callers", "hold (ms)", "samples", "handoff (µs)", "p99"], &rows);
    section.paragraph("Fairness: the locks that each of two competing lockers acquired.");
    let mut rows = Vec::new();
    for callers in [1, 2, CALLERS] {
        let [one, other] = fairness(callers, rounds)?;
        rows.push(vec![callers.to_string(), one.to_string(), other.to_string()]);
    }
    section.table(&["callers per locker", "first locker", "second locker"], &rows);
    section.paragraph(format!(
        "{CROWD} threads of one `Locker` acquire and at once release one resource for {} s, with \
         and without local handoffs (`Builder::hand_overs`).",
        CROWD_TIME.as_secs()
    ));
    let mut rows = Vec::new();
    for hand_overs in [7, 0] {
        let locks = contended_locks(hand_overs)?;
        let cells = [hand_overs.into(), locks, locks / CROWD_TIME.as_secs()];
        rows.push(cells.map(|cell| cell.to_string()).into());
    }
    section.table(&["`hand_overs`", "locks", "locks/s"], &rows);
    section.finish()
}

fn hand_overs(hold: Duration, rounds: usize) -> Result<Vec<Vec<String>>> {
    let servers = Servers::start(5)?;
    let (locker, runtime) = (connect(&servers)?, Runtime::new()?);
    let mut free = Samples::default();
    let mut batches = [
        ("wake-up", Samples::default()),
        ("threads, `release`", Samples::default()),
        ("threads, `drop`", Samples::default()),
        ("tasks, `release_async`", Samples::default()),
    ];
    for _ in 0..rounds.div_ceil(BATCH) {
        for _ in 0..BATCH {
            // Idle as long as the contended cases do, so that caches are equally cold.
            thread::sleep(hold);
            let started = Instant::now();
            let guard = request(&locker).acquire()?;
            free.add(started.elapsed());
            guard.release()?;
        }
        batches[0].1.extend(woken(hold));
        batches[1].1.extend(threads(&locker, hold, |guard| guard.release().expect("releases")));
        batches[2].1.extend(threads(&locker, hold, drop));
        batches[3].1.extend(tasks(&runtime, &locker, hold)?);
    }
    let free = free.sorted();
    let row = |(name, times): (&str, Samples)| {
        let times = times.sorted();
        let cells = [(times.median(), free.median()), (times.p99(), free.p99())];
        let cells = cells.map(|(time, to)| format_with_ratio(time, to));
        let labels = [name.into(), hold.as_millis().to_string(), times.len().to_string()];
        [&labels[..], &cells].concat()
    };
    Ok(batches.into_iter().map(row).collect())
}

fn connect(servers: &Servers) -> Result<Locker> {
    Ok(builder(servers).connect()?)
}

/// Returns a builder with a long node timeout, because nodes can be slow on a busy machine.
fn builder(servers: &Servers) -> Builder {
    Locker::builder().nodes(servers.tcp_urls()).node_timeout(Duration::from_secs(1))
}

fn request(locker: &Locker) -> LockRequest<'_, Locker> {
    locker.lock("contended").timeout(Duration::from_secs(60))
}

/// The time of the last release, and the gaps between each release and the next acquire. Only the
/// lock's holder accesses it.
#[derive(Default)]
struct Gaps(Mutex<(Option<Instant>, Samples)>);

impl Gaps {
    fn begin(&self) {
        let now = Instant::now();
        let (released, times) = &mut *self.0.lock().expect("not poisoned");
        if let Some(released) = released {
            times.add(now - *released);
        }
    }

    fn end(&self) {
        self.0.lock().expect("not poisoned").0 = Some(Instant::now());
    }

    fn times(self) -> Samples {
        self.0.into_inner().expect("not poisoned").1
    }
}

/// Measures the latency of waking another thread, the lower bound for a handoff between threads.
fn woken(hold: Duration) -> Samples {
    let mut times = Samples::default();
    thread::scope(|scope| {
        let (wake, woken) = mpsc::channel::<Instant>();
        let waiting =
            scope.spawn(move || woken.into_iter().map(|since| since.elapsed()).collect::<Vec<_>>());
        for _ in 0..BATCH {
            thread::sleep(hold);
            wake.send(Instant::now()).expect("it waits");
        }
        drop(wake);
        waiting.join().expect("it ends").into_iter().for_each(|time| times.add(time));
    });
    times
}

fn threads(locker: &Locker, hold: Duration, release: fn(LockGuard)) -> Samples {
    let gaps = Gaps::default();
    let work = || {
        for _ in 0..BATCH / CALLERS {
            let guard = request(locker).acquire().expect("acquires");
            gaps.begin();
            thread::sleep(hold);
            gaps.end();
            release(guard);
        }
    };
    thread::scope(|scope| (0..CALLERS).for_each(|_| drop(scope.spawn(work))));
    gaps.times()
}

fn tasks(runtime: &Runtime, locker: &Locker, hold: Duration) -> Result<Samples> {
    let gaps = std::sync::Arc::new(Gaps::default());
    let work = |locker: Locker, gaps: std::sync::Arc<Gaps>| async move {
        for _ in 0..BATCH / CALLERS {
            let guard = request(&locker).acquire_async().await.expect("acquires");
            gaps.begin();
            tokio::time::sleep(hold).await;
            gaps.end();
            guard.release_async().await.expect("releases");
        }
    };
    let tasks: Vec<_> =
        (0..CALLERS).map(|_| runtime.spawn(work(locker.clone(), gaps.clone()))).collect();
    for task in tasks {
        runtime.block_on(task)?;
    }
    Ok(std::sync::Arc::into_inner(gaps).ok_or("a task goes on")?.times())
}

/// Returns how often [`CROWD`] threads of one locker acquire one resource in [`CROWD_TIME`].
fn contended_locks(hand_overs: u32) -> Result<u64> {
    let servers = Servers::start(5)?;
    let locker = builder(&servers).hand_overs(hand_overs).connect()?;
    let end = Instant::now() + CROWD_TIME;
    let work = || {
        while Instant::now() < end {
            drop(request(&locker).acquire().expect("acquires"));
        }
    };
    thread::scope(|scope| (0..CROWD).for_each(|_| drop(scope.spawn(work))));
    Ok(locker.stats().ok_or("the locker is closed")?.acquired)
}

/// Returns how often each of two competing lockers got the lock. Like two processes, they have
/// separate connections.
fn fairness(callers: usize, rounds: usize) -> Result<[usize; 2]> {
    let servers = Servers::start(5)?;
    let lockers = [connect(&servers)?, connect(&servers)?];
    let (all, got) = (AtomicUsize::new(0), [const { AtomicUsize::new(0) }; 2]);
    thread::scope(|scope| {
        for (locker, got) in lockers.iter().zip(&got) {
            for _ in 0..callers {
                scope.spawn(|| {
                    while all.load(SeqCst) < rounds {
                        let guard = request(locker).acquire().expect("acquires");
                        got.fetch_add(1, SeqCst);
                        all.fetch_add(1, SeqCst);
                        drop(guard);
                    }
                });
            }
        }
    });
    Ok(got.map(AtomicUsize::into_inner))
}
