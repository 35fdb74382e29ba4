//! A store that checks fencing tokens as the manual's SQL does, and the holders that use it.
//!
//! A writer reads and then writes, and a reader reads twice. Each operation can be delayed past the
//! end of the lock, and no holder checks its guard.

use quorlock::FencingToken;

use crate::sim::{
    client::Lock,
    node::KEYS_MAX,
    oracle::Check,
    schedule::Mode,
    world::{CACHING, COMPANY, Event, World},
};

#[derive(Debug, Default)]
pub struct Store {
    rows: [Row; KEYS_MAX],
    jobs: Vec<Job>,
    completed: u64,
    rejected: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    /// The highest token of a writer.
    fence: u64,
    /// The highest token of a reader, which only writers check.
    reader: u64,
    writes: u64,
}

/// One holder's work on one row.
#[derive(Clone, Copy, Debug)]
struct Job {
    row: usize,
    token: u64,
    is_writer: bool,
    /// The number of writes that the first read has seen.
    seen: Option<u64>,
}

impl Row {
    /// Checks the token of `job`, and records it unless it is stale.
    fn admit(&mut self, job: Job) -> bool {
        let is_current = self.fence <= job.token && (!job.is_writer || self.reader <= job.token);
        if is_current {
            let highest = if job.is_writer { &mut self.fence } else { &mut self.reader };
            *highest = job.token.max(*highest);
        }
        is_current
    }
}

impl World {
    /// Starts the work of a new holder, if the schedule has a store.
    pub fn use_store(&mut self, lock: Lock, token: Option<FencingToken>) {
        let (Mode::Store { .. }, Some(token)) = (self.plan.mode, token) else {
            return;
        };
        let (token, is_writer) = (token.get(), lock.kind.is_exclusive());
        for row in lock.each().map(usize::from) {
            self.store.jobs.push(Job { row, token, is_writer, seen: None });
            self.schedule_access(self.store.jobs.len() - 1);
        }
    }

    /// Runs the next operation of a job. A rejected operation ends the job.
    pub fn access_store(&mut self, index: usize) {
        let job = self.store.jobs[index];
        let row = &mut self.store.rows[job.row];
        let is_write = job.is_writer && job.seen.is_some();
        let is_checked = is_write || self.plan.mode == Mode::Store { checks_reads: true };
        if is_checked && !row.admit(job) {
            self.store.rejected += 1;
        } else if job.seen.is_none() {
            self.store.jobs[index].seen = Some(row.writes);
            self.schedule_access(index);
        } else if job.seen == Some(row.writes) {
            row.writes += u64::from(is_write);
            self.store.completed += 1;
        } else {
            self.violated(Check::Isolation, format!("{job:?} has missed an update"));
        }
    }

    fn schedule_access(&mut self, job: usize) {
        let longest =
            self.rng.pick(&[self.plan.latency, self.plan.op_gap, self.plan.longest_life()]);
        let at = self.now + self.rng.below(longest);
        self.push(at, Event::Store(job));
    }
}

/// Runs one schedule, and returns its store unless the check `only` fails.
fn run(seed: u64, checks_reads: bool, only: Check) -> Option<Store> {
    let mut world = World::new(Mode::Store { checks_reads }, seed, false);
    world.oracle.only = Some(only);
    world.run().ok().map(|()| world.store)
}

/// Runs `count` schedules each with exclusive locks, all lock kinds and the lease cache.
fn hold(count: u64) {
    for first in [0, COMPANY, CACHING] {
        let (mut completed, mut rejected) = (0, 0);
        for seed in first..first + count {
            let store = run(seed, true, Check::Isolation);
            let store = store.unwrap_or_else(|| panic!("seed {seed} loses an update"));
            (completed, rejected) = (completed + store.completed, rejected + store.rejected);
        }
        println!("{completed} jobs completed, {rejected} rejected");
        assert!(completed > count && rejected > count / 8);
    }
}

#[test]
fn one_round_trip_loses_no_update() {
    hold(128);
}

#[test]
#[ignore = "long: `make test-all`"]
fn long_one_round_trip_loses_no_update() {
    hold(1000);
}

#[test]
fn unchecked_reads_lose_an_update() {
    assert!((0..1000).any(|seed| run(seed, false, Check::Isolation).is_none()));
}

#[test]
fn clock_jumps_let_holders_overlap() {
    assert!((0..100).any(|seed| run(seed, true, Check::Exclusion).is_none()));
}
