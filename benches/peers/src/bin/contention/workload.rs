//! The measurement of the contenders in one cell, with a thread for each worker.

use std::{ops::Range, thread, time::Instant};

use quorlock::testing::random::Random;

use crate::{
    Result,
    cell::Cell,
    contender::{Contender, Deployment},
    exclusion::Exclusion,
    locks::Lock,
    support::{pauses::exponential, samples::Samples},
    zipf::Zipf,
};

/// The number of parts into which a contender's time is split. The contenders alternate, so that a
/// change in the machine's speed affects all of them.
pub const TURNS: u32 = 3;

/// The measurements of one worker, or their sum for a contender.
#[derive(Default)]
pub struct Tally {
    /// The duration of each acquire. Acquires that were pending when a turn ended are included, so
    /// that a starved worker is not overlooked.
    pub waits: Samples,
    pub locks: usize,
    /// The requests that failed without ending the run.
    pub errors: usize,
    /// The commands per running Redis node.
    pub commands: f64,
    /// The times by which the relay exceeded its delays.
    pub lateness: Samples,
}

/// Measures `contenders` in alternating turns, and returns a tally for each.
pub fn measure(cell: &Cell, contenders: &[Contender]) -> Result<Vec<Tally>> {
    let deploy = |contender: &Contender| Ok((contender.deploy(cell)?, Tally::default()));
    let mut sides = contenders.iter().map(deploy).collect::<Result<Vec<_>>>()?;
    for turn in 0..TURNS {
        for (contender, (deployment, tally)) in contenders.iter().zip(&mut sides) {
            take_turn(deployment, cell, turn, tally)
                .map_err(|error| format!("{}, {}: {error}", contender.title(), cell.title))?;
        }
    }
    Ok(sides.into_iter().map(|(_, tally)| tally).collect())
}

/// Runs the workers for the cell's warm-up and one turn, and adds the turn to `tally`.
fn take_turn(deployment: &mut Deployment, cell: &Cell, turn: u32, tally: &mut Tally) -> Result<()> {
    let Deployment { workers, network, running_nodes, .. } = deployment;
    let start = Instant::now() + cell.warm_up;
    let window = start..start + cell.time / TURNS;
    let (parts, (commands, lateness)) = run(workers, cell, turn, &window, || {
        thread::sleep(window.start.saturating_duration_since(Instant::now()));
        let before = network.commands_per_node(*running_nodes);
        network.take_lateness();
        thread::sleep(window.end.saturating_duration_since(Instant::now()));
        (network.commands_per_node(*running_nodes) - before, network.take_lateness())
    })?;
    for part in parts {
        tally.waits.extend(part.waits);
        tally.locks += part.locks;
        tally.errors += part.errors;
    }
    tally.commands += commands;
    tally.lateness.extend(lateness);
    Ok(())
}

/// Runs all workers until the end of `window`, and calls `observe` while they run.
fn run<T>(
    workers: &mut [Box<dyn Lock>],
    cell: &Cell,
    turn: u32,
    window: &Range<Instant>,
    observe: impl FnOnce() -> T,
) -> Result<(Vec<Tally>, T)> {
    let exclusions: &Vec<_> = &(0..cell.keys).map(|_| Exclusion::default()).collect();
    let keys = (&Zipf::new(cell.keys), exclusions.as_slice());
    let first_seed = u64::from(turn) * workers.len() as u64;
    let (tallies, observed) = thread::scope(|scope| {
        let mut threads = Vec::new();
        for (index, lock) in workers.iter_mut().enumerate() {
            // Fixed seeds give every contender the same think times and keys.
            let (client, random) = (index / cell.workers, Random(first_seed + index as u64));
            threads
                .push(scope.spawn(move || work(&mut **lock, cell, client, random, window, keys)));
        }
        let observed = observe();
        let tallies = threads.into_iter().map(|thread| thread.join().expect("a worker panicked"));
        (tallies.collect::<Result<Vec<_>>>(), observed)
    });
    exclusions.iter().try_for_each(Exclusion::check)?;
    Ok((tallies?, observed))
}

fn work(
    lock: &mut dyn Lock,
    cell: &Cell,
    client: usize,
    mut random: Random,
    window: &Range<Instant>,
    (zipf, exclusions): (&Zipf, &[Exclusion]),
) -> Result<Tally> {
    let mut tally = Tally::default();
    loop {
        let remaining = window.end.saturating_duration_since(Instant::now());
        thread::sleep(exponential(cell.pause, &mut random).min(remaining));
        let key = cell.route(client, zipf.draw(&mut random), &mut random);
        let requested = Instant::now();
        if requested >= window.end {
            return Ok(tally);
        }
        let release = lock.acquire(key)?;
        let acquired = Instant::now();
        exclusions[key].enter();
        thread::sleep(cell.hold);
        exclusions[key].leave();
        tally.errors += usize::from(release().is_err());
        tally.locks += usize::from(window.contains(&acquired));
        if acquired >= window.start {
            tally.waits.add(acquired - requested);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
        let error = run(&mut workers, &Cell::SATURATED, 0, &window, || ()).err().unwrap();
        assert!(error.to_string().contains("mutual exclusion"), "{error}");
    }
}
