//! The lease cache under sticky and random routing, and a hot lock within one process.

use std::{
    thread,
    time::{Duration, Instant},
};

use quorlock::{
    Fencing, Locker,
    testing::{Servers, random::Random},
};

use crate::{
    Result,
    load::Load,
    locks::{Lock, Quorlock, Release},
    network::{NODES, Network, Topology},
    release::{self, Probe},
    support::samples::Samples,
    workload::{Outcome, Tally},
};

pub const LOAD: Load = Load::Keys(600);
pub const IDLE: Duration = Duration::from_secs(1);
pub const HOT_THREADS: usize = 64;
/// The number of samples of each kind of single acquire.
pub const ROUNDS: usize = 100;
/// The number of turns into which each side of a comparison is split. The sides alternate, so that
/// a change in the machine's speed affects both.
pub const TURNS: u32 = 4;
/// The cache empties between turns. Until its first leases end, it sends too few releases.
const WARM_UP: Duration = IDLE.saturating_mul(2);

pub struct Cache {
    pub comparisons: [Comparison; 3],
    pub singles: Singles,
    /// The rate at which the threads of one locker get one lock.
    pub hot_per_second: f64,
}

/// One load without and with the cache.
pub struct Comparison {
    pub title: &'static str,
    pub uncached: Outcome,
    pub cached: Outcome,
}

/// The median times of single acquires.
pub struct Singles {
    pub free: Duration,
    pub hit: Duration,
    pub recall: Duration,
    /// The earlier release, and the time of a recall by it.
    pub old_recall: Option<(String, Duration)>,
}

impl Comparison {
    pub fn mean_ratio(&self) -> f64 {
        self.cached.waits.mean().div_duration_f64(self.uncached.waits.mean())
    }
}

/// A worker that requests the keys of its own client with a chance of `affinity` per thousand.
struct Routed {
    lock: Quorlock,
    client: usize,
    affinity: Option<u32>,
}

impl Lock for Routed {
    fn route(&self, key: usize, random: &mut Random) -> usize {
        let clients = LOAD.clients();
        let offset = match self.affinity {
            None => return key,
            Some(affinity) if random.permille(affinity) => 0,
            Some(_) => 1 + random.below(clients as u64 - 1) as usize,
        };
        key - key % clients + (self.client + offset) % clients
    }

    fn acquire(&mut self, key: usize) -> Result<Release<'_>> {
        self.lock.acquire(key)
    }
}

pub fn measure(topology: Topology, time: Duration) -> Result<Cache> {
    let compare = |title, affinity, fencing| -> Result<_> {
        let deploy = |idle| Side::deploy(affinity, fencing, idle, topology);
        let (mut uncached, mut cached) = (deploy(Duration::ZERO)?, deploy(IDLE)?);
        for _ in 0..TURNS {
            uncached.take_turn(time / TURNS)?;
            cached.take_turn(time / TURNS)?;
        }
        Ok(Comparison {
            title,
            uncached: uncached.tally.outcome()?,
            cached: cached.tally.outcome()?,
        })
    };
    let comparisons = [
        compare("99 % affinity", Some(990), None)?,
        compare("99 % affinity, `Confirmed`", Some(990), Some(Fencing::Confirmed))?,
        compare("no affinity", None, None)?,
    ];
    let servers = Servers::start(NODES)?;
    let network = Network::to_nodes(&servers, topology)?;
    Ok(Cache { comparisons, singles: singles(&network)?, hot_per_second: hot(&network, time / 4)? })
}

/// One side of a comparison. The fields are dropped in order, so the servers outlive their clients.
struct Side {
    tally: Tally,
    workers: Vec<Box<dyn Lock>>,
    network: Network,
    _servers: Servers,
}

impl Side {
    fn deploy(
        affinity: Option<u32>,
        fencing: Option<Fencing>,
        idle: Duration,
        topology: Topology,
    ) -> Result<Self> {
        let servers = Servers::start(NODES)?;
        let network = Network::to_nodes(&servers, topology)?;
        let mut workers: Vec<Box<dyn Lock>> = Vec::new();
        for client in 0..LOAD.clients() {
            let locker = Locker::builder().nodes(network.redis_urls(client)).lease_cache(idle);
            let lock = Quorlock { locker: locker.connect()?, fencing };
            let worker = |_| Box::new(Routed { lock: lock.clone(), client, affinity }) as _;
            workers.extend((0..LOAD.workers()).map(worker));
        }
        Ok(Self { tally: Tally::default(), workers, network, _servers: servers })
    }

    fn take_turn(&mut self, time: Duration) -> Result<()> {
        self.tally.add_turn(&mut self.workers, (&self.network, NODES), LOAD, (WARM_UP, time))
    }
}

fn singles(network: &Network) -> Result<Singles> {
    let holder = Locker::builder().nodes(network.redis_urls(0)).lease_cache(IDLE).connect()?;
    let other = Locker::connect(network.redis_urls(1))?;
    let start = |commit| Probe::start(&format!("uncontended-{commit}"), &network.redis_urls(1));
    let mut old = release::commit().map(start).transpose()?;
    let [mut free, mut hit, mut recall, mut old_recall] = [(); 4].map(|()| Samples::default());
    let mut cache = |name: String| -> Result<String> {
        timed(&holder, &name)?;
        (0..10).try_for_each(|_| timed(&holder, &name).map(|time| hit.add(time)))?;
        thread::sleep(Duration::from_millis(10));
        let is_cached = holder.stats().is_some_and(|stats| stats.cached == 1);
        Ok(is_cached.then_some(name).ok_or("the lock is not in the cache")?)
    };
    for round in 0..ROUNDS {
        free.add(timed(&other, &format!("free-{round}"))?);
        recall.add(timed(&other, &cache(format!("new-{round}"))?)?);
        if let Some(old) = &mut old {
            let micros = old.ask(&format!("acquire {}", cache(format!("old-{round}"))?))?;
            old_recall.add(Duration::from_secs_f64(micros / 1e6));
        }
    }
    let [free, hit, recall] = [free, hit, recall].map(|samples| samples.sorted().median());
    let old_recall = release::commit().map(|commit| (commit, old_recall.sorted().median()));
    Ok(Singles { free, hit, recall, old_recall })
}

/// Acquires and releases `name`, and returns the time of the acquire.
fn timed(locker: &Locker, name: &str) -> Result<Duration> {
    let started = Instant::now();
    let guard = locker.lock(name).acquire()?;
    let elapsed = started.elapsed();
    guard.release()?;
    Ok(elapsed)
}

fn hot(network: &Network, time: Duration) -> Result<f64> {
    let locker = Locker::connect(network.redis_urls(0))?;
    let started = Instant::now();
    let work = || -> Result<()> {
        while started.elapsed() < time {
            drop(locker.lock("hot").acquire()?);
        }
        Ok(())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..HOT_THREADS).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a worker panicked"))
    })?;
    let locks = locker.stats().ok_or("the locker is closed")?.acquired;
    Ok(locks as f64 / started.elapsed().as_secs_f64())
}
