//! The measurement of one contender under one load, with a thread for each worker.

use std::{
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::random::Random;

use crate::{
    Result,
    contender::Contender,
    exclusion::Exclusion,
    load::Load,
    locks::Lock,
    network::{Network, Topology},
    support::samples::{Samples, Sorted},
    zipf::Zipf,
};

/// The time before the measurement, in which clients load scripts and detect stopped nodes.
const WARM_UP: Duration = Duration::from_millis(500);

pub struct Outcome {
    /// The duration of each acquire. Acquires that were pending when the measurement ended are
    /// included, so that a starved worker is not overlooked.
    pub waits: Sorted,
    pub locks_per_second: f64,
    /// The lowest and the highest number of locks of a worker, over the mean.
    pub shares: (f64, f64),
    /// The commands per running Redis node and lock. `None` for other servers.
    pub commands: Option<f64>,
    pub failed_releases: usize,
    /// The 99th percentile of the time by which the relay exceeded a delay.
    pub relay_lateness: Duration,
}

/// The measurements of one worker.
#[derive(Default)]
struct Record {
    waits: Samples,
    locks: usize,
    failed_releases: usize,
}

pub fn measure(
    contender: Contender,
    load: Load,
    topology: Topology,
    time: Duration,
) -> Result<Outcome> {
    let mut deployment = contender.deploy(load, topology)?;
    let (nodes, mut tally) = ((&deployment.network, deployment.running_nodes), Tally::default());
    tally.add_turn(&mut deployment.workers, nodes, load, (WARM_UP, time))?;
    tally.outcome()
}

/// The measurements of one set of workers, over one or more turns.
#[derive(Default)]
pub struct Tally {
    records: Vec<Record>,
    turns: u64,
    time: Duration,
    commands_per_node: Option<f64>,
    lateness: Samples,
}

impl Tally {
    /// Runs `workers` for `warm_up`, and then measures them for `time`. Counts the commands on the
    /// first `nodes` nodes of `network`.
    pub fn add_turn(
        &mut self,
        workers: &mut [Box<dyn Lock>],
        (network, nodes): (&Network, usize),
        load: Load,
        (warm_up, time): (Duration, Duration),
    ) -> Result<()> {
        let start = Instant::now() + warm_up;
        let window = start..start + time;
        let first_seed = self.turns * workers.len() as u64;
        let (records, (commands, lateness)) = run(workers, load, first_seed, &window, || {
            thread::sleep(window.start.saturating_duration_since(Instant::now()));
            let before = network.commands_per_node(nodes);
            network.take_lateness();
            thread::sleep(window.end.saturating_duration_since(Instant::now()));
            (network.commands_per_node(nodes) - before, network.take_lateness())
        })?;

        self.records.resize_with(records.len(), Record::default);
        for (total, record) in self.records.iter_mut().zip(records) {
            total.waits.extend(record.waits);
            total.locks += record.locks;
            total.failed_releases += record.failed_releases;
        }
        if nodes > 0 {
            *self.commands_per_node.get_or_insert(0.0) += commands;
        }
        self.lateness.extend(lateness);
        self.turns += 1;
        self.time += time;
        Ok(())
    }

    pub fn outcome(self) -> Result<Outcome> {
        let Self { records, time, commands_per_node, lateness, .. } = self;
        let counts = || records.iter().map(|record| record.locks as f64);
        let locks: f64 = counts().sum();
        if locks == 0.0 || lateness.len() == 0 {
            return Err("no lock was acquired in the measured time".into());
        }
        let mean = locks / records.len() as f64;
        let mut waits = Samples::default();
        records.iter().for_each(|record| waits.extend(record.waits.clone()));
        Ok(Outcome {
            waits: waits.sorted(),
            locks_per_second: locks / time.as_secs_f64(),
            shares: (counts().fold(locks, f64::min) / mean, counts().fold(0.0, f64::max) / mean),
            commands: commands_per_node.map(|commands| commands / locks),
            failed_releases: records.iter().map(|record| record.failed_releases).sum(),
            relay_lateness: lateness.sorted().p99(),
        })
    }
}

/// Runs all workers until the end of `window`, and calls `observe` while they run.
fn run<T>(
    workers: &mut [Box<dyn Lock>],
    load: Load,
    first_seed: u64,
    window: &Range<Instant>,
    observe: impl FnOnce() -> T,
) -> Result<(Vec<Record>, T)> {
    let exclusions: &Vec<_> = &(0..load.keys()).map(|_| Exclusion::default()).collect();
    let keys = (&Zipf::new(load.keys()), exclusions.as_slice());
    let (records, observed) = thread::scope(|scope| {
        let mut threads = Vec::new();
        for (seed, lock) in (first_seed..).zip(workers) {
            // Fixed seeds give every contender the same think times and keys.
            let random = Random(seed);
            threads.push(scope.spawn(move || work(&mut **lock, load, random, window, keys)));
        }
        let observed = observe();
        let records = threads.into_iter().map(|thread| thread.join().expect("a worker panicked"));
        (records.collect::<Result<Vec<_>>>(), observed)
    });
    exclusions.iter().try_for_each(Exclusion::check)?;
    Ok((records?, observed))
}

fn work(
    lock: &mut dyn Lock,
    load: Load,
    mut random: Random,
    window: &Range<Instant>,
    (zipf, exclusions): (&Zipf, &[Exclusion]),
) -> Result<Record> {
    let mut record = Record::default();
    loop {
        let remaining = window.end.saturating_duration_since(Instant::now());
        thread::sleep(exponential(load.think_time(), &mut random).min(remaining));
        let key = lock.route(zipf.draw(&mut random), &mut random);
        let requested = Instant::now();
        if requested >= window.end {
            return Ok(record);
        }
        let release = lock.acquire(key)?;
        let acquired = Instant::now();
        exclusions[key].enter();
        thread::sleep(load.hold());
        exclusions[key].leave();
        record.failed_releases += usize::from(release().is_err());
        record.locks += usize::from(window.contains(&acquired));
        if acquired >= window.start {
            record.waits.add(acquired - requested);
        }
    }
}

fn exponential(mean: Duration, random: &mut Random) -> Duration {
    const STEPS: u64 = 1 << 53;
    mean.mul_f64((STEPS as f64 / random.between(1, STEPS) as f64).ln())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::locks::Release;

    struct NoExclusion;

    impl Lock for NoExclusion {
        fn acquire(&mut self, _key: usize) -> Result<Release<'_>> {
            Ok(Box::new(|| Ok(())))
        }
    }

    #[test]
    fn lock_that_does_not_exclude_fails_the_run() {
        let mut workers: [Box<dyn Lock>; 2] = [Box::new(NoExclusion), Box::new(NoExclusion)];
        let window = Instant::now()..Instant::now() + Duration::from_millis(200);
        let error = run(&mut workers, Load::Saturated(2), 0, &window, || ()).err().unwrap();
        assert!(error.to_string().contains("mutual exclusion"), "{error}");
    }
}
