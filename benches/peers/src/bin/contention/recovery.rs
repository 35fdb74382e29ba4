//! The rate at which one locker's readers or permit holders continue after a write.
//!
//! The threads of one `Locker` share a lock that has room for all of them. Another locker takes it
//! exclusively once, which makes them all wait. Afterwards they should hold it together again.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use quorlock::{Locker, testing::Servers};

use crate::{
    Result,
    locks::{RESOURCE, TIMEOUT},
    network::{NODES, Network},
};

/// Few enough threads that the nodes' scripts do not saturate two cores.
pub const THREADS: usize = 20;
/// The round trip to every node. It is long, so that the rate falls far if the threads acquire one
/// after another.
pub const ROUND_TRIP: Duration = Duration::from_millis(10);
/// The size of the semaphore, which the threads never exhaust.
pub const PERMITS: u32 = 100;
/// The time for which a thread holds the lock.
pub const HOLD: Duration = Duration::from_millis(20);
/// The time for which the writer holds the lock. Every thread asks again within it.
pub const WRITE: Duration = Duration::from_millis(50);
/// The time from the end of the write until the second measurement starts.
pub const DELAY: Duration = Duration::from_secs(1);
/// The length of each measurement. It is short, so that a slow recovery is not averaged away.
pub const WINDOW: Duration = Duration::from_secs(1);
/// The time before the first measurement, in which the locker loads its scripts.
const WARM_UP: Duration = Duration::from_millis(500);
/// A node timeout that a busy machine does not reach. A failed attempt would make the threads wait
/// before the write does.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The approximate length of a round.
const ROUND: Duration = Duration::from_secs(4);

#[derive(Clone, Copy)]
pub enum Holders {
    Readers,
    Permits,
}

impl Holders {
    pub const ALL: [Self; 2] = [Self::Readers, Self::Permits];

    pub fn title(self) -> &'static str {
        match self {
            Self::Readers => "readers",
            Self::Permits => "permits",
        }
    }
}

/// The locks per second before and after the write.
pub struct Recovery {
    pub holders: Holders,
    pub before: f64,
    pub after: f64,
}

impl Recovery {
    pub fn ratio(&self) -> f64 {
        self.after / self.before
    }
}

#[derive(Default)]
struct Shared {
    /// The number of holds that have begun.
    begun: AtomicUsize,
    /// The number of holds that have ended. A hold is counted before its release.
    ended: AtomicUsize,
    is_over: AtomicBool,
}

/// Returns the number of rounds that fill `time`.
pub fn rounds(time: Duration) -> usize {
    time.div_duration_f64(ROUND).ceil() as usize
}

/// Returns the round with the lowest ratio.
pub fn measure(holders: Holders, time: Duration) -> Result<Recovery> {
    let rounds = (0..rounds(time)).map(|_| round(holders)).collect::<Result<Vec<_>>>()?;
    let lowest = rounds.into_iter().min_by(|a, b| a.ratio().total_cmp(&b.ratio()));
    Ok(lowest.expect("a positive time has a round"))
}

fn round(holders: Holders) -> Result<Recovery> {
    let servers = Servers::start(NODES)?;
    let network = Network::to_distant_nodes(&servers, ROUND_TRIP)?;
    let connect =
        || Locker::builder().nodes(network.redis_urls(0)).node_timeout(NODE_TIMEOUT).connect();
    let (locker, writer) = (connect()?, connect()?);
    let shared = Shared::default();
    let (before, after) = thread::scope(|scope| {
        let spawn = |_| scope.spawn(|| share(&locker, holders, &shared));
        let threads: Vec<_> = (0..THREADS).map(spawn).collect();
        thread::sleep(WARM_UP);
        let before = rate(&shared);
        let written = write(&writer, &shared);
        thread::sleep(DELAY);
        let after = rate(&shared);
        shared.is_over.store(true, SeqCst);
        threads.into_iter().try_for_each(|thread| thread.join().expect("a holder panicked"))?;
        written.map(|()| (before, after))
    })?;
    // A rate that was low all along would pass for a full recovery.
    if before < 2.0 / ROUND_TRIP.as_secs_f64() {
        let title = holders.title();
        return Err(format!("{title}: only {before:.0} locks/s before the write").into());
    }
    Ok(Recovery { holders, before, after })
}

fn share(locker: &Locker, holders: Holders, shared: &Shared) -> Result<()> {
    while !shared.is_over.load(SeqCst) {
        let request = match holders {
            Holders::Readers => locker.lock(RESOURCE).shared(),
            Holders::Permits => locker.semaphore(RESOURCE, PERMITS),
        };
        let _guard = request.timeout(TIMEOUT).acquire()?;
        shared.begun.fetch_add(1, SeqCst);
        thread::sleep(HOLD);
        shared.ended.fetch_add(1, SeqCst);
    }
    Ok(())
}

fn write(writer: &Locker, shared: &Shared) -> Result<()> {
    let _guard = writer.lock(RESOURCE).timeout(TIMEOUT).acquire()?;
    let ended = shared.ended.load(SeqCst);
    thread::sleep(WRITE);
    // Every hold that has begun by now must have ended before the write.
    if shared.begun.load(SeqCst) != ended {
        return Err("mutual exclusion was violated during the write".into());
    }
    Ok(())
}

fn rate(shared: &Shared) -> f64 {
    let (started, before) = (Instant::now(), shared.begun.load(SeqCst));
    thread::sleep(WINDOW);
    (shared.begun.load(SeqCst) - before) as f64 / started.elapsed().as_secs_f64()
}
