//! The load that many waiting lockers put on the nodes.
//!
//! Each `Locker` has one task that acquires the lock in a loop. Tasks are used instead of threads
//! because their acquires can be cancelled when the measurement ends. The lockers connect to the
//! nodes directly, because a relay would double the number of file descriptors.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use quorlock::{Locker, testing::Servers};

use crate::{
    Result, command_log::CommandLog, exclusion::Exclusion, load::HOLD, locks::RESOURCE,
    network::NODES,
};

pub const FEW: usize = 10;
pub const MANY: usize = 1000;

/// The interval between the first acquires of two lockers, so that two cores keep up with the
/// lockers and all five servers.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(10);
/// The longest wait for every locker to hold the lock once. A locker's first turn costs two more
/// commands, which change its connection's tracking mode, so the measurement starts afterwards.
const SETTLING_TIME: Duration = Duration::from_secs(60);
/// An acquire timeout that no run reaches.
const TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Crowd {
    pub lockers: usize,
    pub locks: usize,
    pub locks_per_second: f64,
    /// The commands per node and lock. Infinite if no lock was acquired.
    pub commands: f64,
}

#[derive(Default)]
struct Shared {
    exclusion: Exclusion,
    locks: AtomicUsize,
    /// The number of lockers that have held the lock.
    served: AtomicUsize,
}

pub fn measure(count: usize, time: Duration) -> Result<Crowd> {
    let servers = Servers::start(NODES)?;
    let lockers = (0..count).map(|_| Ok(Locker::connect(servers.tcp_urls())?));
    let lockers = lockers.collect::<Result<Vec<_>>>()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_time().build()?;
    let shared = Arc::new(Shared::default());
    let mut tasks = Vec::new();
    for locker in &lockers {
        tasks.push(runtime.spawn(contend(locker.clone(), shared.clone())));
        thread::sleep(ARRIVAL_INTERVAL);
    }
    let settled_by = Instant::now() + SETTLING_TIME;
    while shared.served.load(Relaxed) < count && Instant::now() < settled_by {
        thread::sleep(ARRIVAL_INTERVAL);
    }

    let mut logs = servers.iter().map(CommandLog::start).collect::<Result<Vec<_>>>()?;
    let before = shared.locks.load(Relaxed);
    thread::sleep(time);
    let locks = shared.locks.load(Relaxed) - before;
    logs.iter_mut().try_for_each(CommandLog::stop)?;
    shared.exclusion.check()?;
    if let Some(failed) = tasks.into_iter().find(|task| task.is_finished()) {
        runtime.block_on(failed)??;
    }

    drop(runtime);
    // A locker that is dropped waits for its pending releases, so drop them concurrently.
    thread::scope(|scope| {
        for locker in lockers {
            scope.spawn(|| drop(locker));
        }
    });
    let commands = logs.iter_mut().map(CommandLog::commands).sum::<Result<usize>>()?;
    Ok(Crowd {
        lockers: count,
        locks,
        locks_per_second: locks as f64 / time.as_secs_f64(),
        commands: commands as f64 / NODES as f64 / locks as f64,
    })
}

async fn contend(locker: Locker, shared: Arc<Shared>) -> Result<Infallible> {
    let mut is_first = true;
    loop {
        let guard = locker.lock(RESOURCE).timeout(TIMEOUT).acquire_async().await?;
        shared.exclusion.enter();
        shared.locks.fetch_add(1, Relaxed);
        shared.served.fetch_add(std::mem::take(&mut is_first).into(), Relaxed);
        tokio::time::sleep(HOLD).await;
        shared.exclusion.leave();
        // On an overloaded machine, the replies to a release can exceed the node timeout.
        let _ = guard.release_async().await;
    }
}
