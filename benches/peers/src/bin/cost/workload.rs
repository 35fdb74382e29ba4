//! The measurement of the contenders in one cell, with a thread for each worker.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use quorlock::testing::random::Random;

use crate::{
    Result,
    cell::Cell,
    contender::Contender,
    holders::{Holders, Place},
    locks::Lock,
    node::{Node, Usage},
    support::pauses::exponential,
};

/// The number of parts into which a contender's time is split. The contenders alternate, so that a
/// change in the machine's speed affects all of them.
pub const TURNS: u32 = 3;
/// The time before each turn, in which the workers start, load scripts and fill the queues.
const WARM_UP: Duration = Duration::from_millis(700);
/// The time over which the workers start, so that they do not move in step.
const RAMP: Duration = Duration::from_millis(200);

/// The sum of a contender's turns.
pub struct Tally {
    pub contender: Contender,
    pub time: Duration,
    pub grants: usize,
    pub usage: Usage,
    pub failed_releases: usize,
}

/// A contender's workers, servers and results.
struct Side {
    workers: Vec<Box<dyn Lock>>,
    node: Node,
    tally: Tally,
}

/// The state that the workers of one turn share.
struct Turn<'a> {
    cell: &'a Cell,
    /// The record of each key.
    holders: Vec<Holders>,
    grants: AtomicUsize,
    failed_releases: AtomicUsize,
    is_over: AtomicBool,
}

/// Measures those of `contenders` that support `cell`, in alternating turns.
pub fn measure(cell: &Cell, contenders: &[Contender]) -> Result<Vec<Tally>> {
    let mut sides = Vec::new();
    for contender in contenders.iter().filter(|contender| contender.supports(cell)) {
        let node = Node::start(cell.layout);
        eprintln!("{}, {}: port {}", cell.name, contender.title(), node.owner().port());
        sides.push(Side::new(*contender, contender.connect(cell, &node)?, node));
    }
    for number in 0..TURNS {
        for side in &mut sides {
            if let Err(error) = side.take_turn(cell, number) {
                let title = side.tally.contender.title();
                return Err(format!("{}, {title}: {error}", cell.name).into());
            }
        }
    }
    Ok(sides.into_iter().map(|side| side.tally).collect())
}

impl Side {
    fn new(contender: Contender, workers: Vec<Box<dyn Lock>>, node: Node) -> Self {
        let usage = Usage::default();
        let tally = Tally { contender, time: Duration::ZERO, grants: 0, usage, failed_releases: 0 };
        Self { workers, node, tally }
    }

    /// Runs the workers for the warm-up and one turn, and adds the turn to the tally.
    fn take_turn(&mut self, cell: &Cell, number: u32) -> Result<()> {
        let turn = &Turn::new(cell);
        let count = self.workers.len();
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (index, lock) in self.workers.iter_mut().enumerate() {
                // Fixed seeds give every contender the same pauses and keys.
                let random = Random(u64::from(number) * count as u64 + index as u64);
                threads.push(scope.spawn(move || turn.work(&mut **lock, random)));
            }
            thread::sleep(WARM_UP);
            let observed = turn.observe(&self.node, &mut self.tally);
            turn.is_over.store(true, Relaxed);
            for thread in threads {
                thread.join().expect("a worker panicked")?;
            }
            observed
        })?;
        self.tally.failed_releases += turn.failed_releases.load(Relaxed);
        turn.holders.iter().try_for_each(Holders::check)
    }
}

impl<'a> Turn<'a> {
    fn new(cell: &'a Cell) -> Self {
        Self {
            cell,
            holders: (0..cell.keys).map(|_| Holders::new(cell.places())).collect(),
            grants: AtomicUsize::new(0),
            failed_releases: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
        }
    }

    /// Sleeps for the measured time, and adds the grants and usage within it to `tally`.
    fn observe(&self, node: &Node, tally: &mut Tally) -> Result<()> {
        let usage = node.usage()?;
        let grants = self.grants.load(Relaxed);
        let started = Instant::now();
        thread::sleep(self.cell.time / TURNS);
        tally.usage += node.usage()? - usage;
        tally.grants += self.grants.load(Relaxed) - grants;
        tally.time += started.elapsed();
        Ok(())
    }

    /// Acquires, holds and releases locks until the turn is over.
    fn work(&self, lock: &mut dyn Lock, mut random: Random) -> Result<()> {
        thread::sleep(Duration::from_micros(random.below(RAMP.as_micros() as u64)));
        while !self.is_over.load(Relaxed) {
            let key = random.below(self.cell.keys as u64) as usize;
            let release = lock.acquire(key)?;
            let holder = self.holders[key].enter(Place::Any);
            self.grants.fetch_add(1, Relaxed);
            thread::sleep(self.cell.hold);
            drop(holder);
            if release().is_err() {
                self.failed_releases.fetch_add(1, Relaxed);
            }
            thread::sleep(exponential(self.cell.pause, &mut random));
        }
        Ok(())
    }
}
