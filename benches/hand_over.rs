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
    let rounds = std::env::args().filter_map(|arg| arg.parse().ok()).next().unwrap_or(1_000);
    let question = "How long is a lock nobody's between callers of one process?";
    let mut section = Section::new("hand_over", question, "cargo bench --bench hand_over");
    section.paragraph(format!(
        "{CALLERS} callers of one `Locker` take turns on one resource, on five servers: from the moment at which one \
         begins to let go until the next one has it, {rounds} times. In brackets the ratio to an acquire of a free \
         lock after as long a rest, in turns with these."
    ));
    let mut rows = Vec::new();
    for hold in HOLDS {
        rows.extend(hand_overs(hold, rounds)?);
    }
    section.table(&["", "median", "p99"], &rows);
    section.paragraph(format!("Two lockers want the same lock {rounds} times in all, and this is how often each has got it."));
    let mut rows = Vec::new();
    for callers in [1, 2, CALLERS] {
        let [one, other] = fairness(callers, rounds)?;
        rows.push(vec![format!("{callers} callers each"), one.to_string(), other.to_string()]);
    }
    section.table(&["", "one", "the other"], &rows);
    section.paragraph(format!(
        "{CROWD} threads of one `Locker` take turns on one resource and do nothing with it, for {CROWD_TIME:?}: so many locks \
         a second."
    ));
    let row = |name: &str, count| Ok(vec![name.into(), contended_throughput(count)?.to_string()]);
    let rows: Result<Vec<_>> = [("handed over", 7), ("each from the nodes", 0)]
        .map(|(name, count)| row(name, count))
        .into_iter()
        .collect();
    section.table(&["", "locks a second"], &rows?);
    section.finish()
}

fn hand_overs(hold: Duration, rounds: usize) -> Result<Vec<Vec<String>>> {
    let servers = Servers::start(5)?;
    let (locker, runtime) = (connect(&servers)?, Runtime::new()?);
    let mut free = Samples::default();
    let mut batches = [
        ("a thread woken by another, and nothing else,", Samples::default()),
        ("threads, released", Samples::default()),
        ("threads, dropped", Samples::default()),
        ("tasks, released", Samples::default()),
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
        [vec![format!("{name} after {hold:?}")], cells.into()].concat()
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

/// Returns the locks per second that [`CROWD`] threads of one locker achieve on one resource.
fn contended_throughput(hand_overs: u32) -> Result<u64> {
    let servers = Servers::start(5)?;
    let locker = builder(&servers).hand_overs(hand_overs).connect()?;
    let end = Instant::now() + CROWD_TIME;
    let work = || {
        while Instant::now() < end {
            drop(request(&locker).acquire().expect("acquires"));
        }
    };
    thread::scope(|scope| (0..CROWD).for_each(|_| drop(scope.spawn(work))));
    let acquired = locker.stats().ok_or("it is closed")?.acquired;
    Ok(acquired / CROWD_TIME.as_secs())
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
