//! Measures shared, multi-resource and semaphore locks against a plain lock, and how long a writer
//! waits under a continuous stream of readers.
//!
//! Run with `cargo bench --bench together [ROUNDS] [WRITERS]`. Rounds are interleaved as in the
//! `latency` benchmark.
#![allow(clippy::as_conversions)] // Casts only compute printed statistics.

mod support;

use std::{
    error::Error,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{LocalGuard, LocalLocker, LockRequest, Locker, testing::Servers};
use support::{
    contenders::Contender,
    report::Section,
    rounds::{Contenders, measure, tabulate},
    samples::{Samples, millis},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

type Request = fn(&LocalLocker) -> LockRequest<'static, LocalLocker>;

/// A contender that acquires the lock that `request` describes.
struct RequestContender {
    locker: LocalLocker,
    request: Request,
    guard: Option<LocalGuard>,
}

impl Contender for RequestContender {
    fn acquire(&mut self) -> Result<()> {
        self.guard = Some((self.request)(&self.locker).try_acquire()?);
        Ok(())
    }

    fn release(&mut self) -> Result<()> {
        Ok(self.guard.take().ok_or("not acquired")?.release()?)
    }
}

fn main() -> Result<()> {
    let rounds = support::numeric_arg(0, 5_000, 50);
    let heading = "Shared locks, semaphores and multi-resource locks";
    let mut section = Section::new("together", heading);
    section.paragraph(format!(
        "`LocalLocker`. An exclusive acquire is one `SET`; the other types run scripts. {rounds} \
         samples per row."
    ));
    let servers = Servers::start(5)?;
    let urls = servers.tcp_urls();
    let others = LocalLocker::connect(&urls)?;
    let read = |_| others.lock("read by ten").shared().try_acquire();
    let readers = (0..10).map(read).collect::<std::result::Result<Vec<_>, _>>()?;
    let permit = others.semaphore("one is had", 3).try_acquire()?;
    let requests: [(_, Request); 7] = [
        ("exclusive", |locker| locker.lock("plain")),
        ("shared", |locker| locker.lock("read").shared()),
        ("shared, 10 other readers", |locker| locker.lock("read by ten").shared()),
        ("2 resources", |locker| locker.lock_all(["a", "b"])),
        ("4 resources", |locker| locker.lock_all(["c", "d", "e", "f"])),
        ("semaphore", |locker| locker.semaphore("none is had", 3)),
        ("semaphore, 1 other holder", |locker| locker.semaphore("one is had", 3)),
    ];
    let mut contenders = Contenders::new();
    for (name, request) in requests {
        let locker = LocalLocker::connect(&urls)?;
        contenders.push((name, Box::new(RequestContender { locker, request, guard: None })));
    }
    tabulate(&mut section, "lock type", &measure(contenders, rounds)?);
    drop((readers, permit));

    let writers = support::numeric_arg(1, 1_000, 20);
    let (waits, reads) = write_among_readers(&urls, writers)?;
    let bound = HOLDS + 3 * RETRY_DELAY_MAX;
    section.paragraph(format!(
        "A writer's wait while {READERS} readers in {LOCKERS} lockers repeatedly hold the lock for \
         {} ms. The bound of {} ms is one hold plus three maximum retry delays.",
        HOLDS.as_millis(),
        bound.as_millis()
    ));
    let waits = waits.sorted();
    let at = |percent| format!("{:.0}", millis(waits.at(percent)));
    let within = waits.within(bound).to_string();
    section.table(
        &["samples", "wait (ms)", "p99", "max", "within bound", "reads"],
        &[vec![writers.to_string(), at(50.0), at(99.0), at(100.0), within, reads.to_string()]],
    );
    section.finish()
}

const READERS: usize = 100;
const LOCKERS: usize = 4;
const HOLDS: Duration = Duration::from_millis(20);
/// The maximum delay of the default retry policy.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(250);

fn write_among_readers(urls: &[String], writers: usize) -> Result<(Samples, usize)> {
    let connect = || Locker::builder().nodes(urls).node_timeout(Duration::from_secs(1)).connect();
    let lockers = (0..LOCKERS).map(|_| connect()).collect::<std::result::Result<Vec<_>, _>>()?;
    let (writer, is_over, reads) = (connect()?, AtomicBool::new(false), AtomicUsize::new(0));
    let request =
        |locker: &Locker| locker.lock("read and written").timeout(Duration::from_secs(60));
    let read = |locker: &Locker| {
        while !is_over.load(SeqCst) {
            let reader = request(locker).shared().acquire().expect("acquires");
            thread::sleep(HOLDS);
            drop(reader);
            reads.fetch_add(1, SeqCst);
        }
    };
    let mut waits = Samples::default();
    thread::scope(|scope| {
        for locker in lockers.iter().cycle().take(READERS) {
            scope.spawn(|| read(locker));
        }
        for _ in 0..writers {
            thread::sleep(HOLDS);
            let begun = Instant::now();
            drop(request(&writer).acquire().expect("acquires"));
            waits.add(begun.elapsed());
        }
        is_over.store(true, SeqCst);
    });
    Ok((waits, reads.into_inner()))
}
