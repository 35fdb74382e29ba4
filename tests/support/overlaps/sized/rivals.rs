//! The clients that ask for the held locks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread::{self, Scope},
    time::{Duration, Instant},
};

use quorlock::{AcquireError, LockGuard, Locker};

use crate::{
    block_on, ms,
    overlaps::{
        scene::Rival,
        workers::{PATIENCE, connect},
    },
};

/// What the rivals of a scene share.
pub(super) struct Rivals<'a> {
    names: &'a [String],
    urls: Vec<String>,
    /// Set before the first guard is dropped.
    is_released: AtomicBool,
    /// The time after which a rival makes no new request.
    deadline: Instant,
    outcome: Mutex<Outcome>,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// The locks that each kind of rival got while their guards existed.
    pub(super) taken: BTreeMap<Rival, BTreeSet<String>>,
    /// The last error of each kind of rival that got no lock after the guards were dropped.
    pub(super) starved: BTreeMap<Rival, String>,
}

/// The exclusive locks that have a waiter. A writer also waits behind the readers.
const WAITERS: usize = 20;
/// The locks that one round of tries asks for.
const TRIES: usize = 5;
/// The pause after each round, which is well within the shortest pause after a flush.
const RETRY: Duration = ms(50);

impl<'a> Rivals<'a> {
    pub(super) fn new(names: &'a [String], urls: &[String]) -> Self {
        Self {
            names,
            urls: urls.to_vec(),
            is_released: AtomicBool::new(false),
            deadline: Instant::now() + PATIENCE,
            outcome: Mutex::default(),
        }
    }

    /// Returns the locks that have a waiter. They are spread evenly, and include the shared lock.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &'a String> + use<'a> {
        self.names.iter().step_by((self.names.len() - 1).div_ceil(WAITERS))
    }

    /// Starts the threads of one kind of rival, with a new locker. They end with their first grant
    /// after [`announce_release`](Self::announce_release).
    pub(super) fn start<'scope>(&'scope self, rival: Rival, scope: &'scope Scope<'scope, '_>) {
        scope.spawn(move || match connect(&self.urls) {
            Ok(locker) if rival == Rival::Waiter => {
                for name in self.awaited() {
                    let locker = locker.clone();
                    scope.spawn(move || self.wait(&locker, name));
                }
            }
            Ok(locker) => self.try_all(rival, &locker),
            Err(error) => self.starve(rival, error),
        });
    }

    /// Makes all later grants legitimate.
    pub(super) fn announce_release(&self) {
        self.is_released.store(true, SeqCst);
    }

    pub(super) fn into_outcome(self) -> Outcome {
        self.outcome.into_inner().unwrap()
    }

    fn wait(&self, locker: &Locker, name: &String) {
        self.compete(Rival::Waiter, |_| vec![(name, locker.lock(name).acquire())]);
    }

    /// Tries locks from all parts of the list at once, and their successors in the next round.
    fn try_all(&self, rival: Rival, locker: &Locker) {
        let count = self.names.len();
        self.compete(rival, |round| {
            let indices = (0..count).step_by(count.div_ceil(TRIES));
            let names = indices.map(|index| &self.names[(index + round) % count]);
            let tries: Vec<_> = names.map(|it| (it, locker.lock(it).try_acquire_async())).collect();
            tries.into_iter().map(|(name, request)| (name, block_on(request))).collect()
        });
    }

    /// Calls `ask` with the number of each round, until it returns a legitimate grant.
    fn compete<'name>(
        &self,
        rival: Rival,
        ask: impl Fn(usize) -> Vec<(&'name String, Result<LockGuard, AcquireError>)>,
    ) {
        for round in 0.. {
            for (name, result) in ask(round) {
                match result {
                    Ok(_) if self.is_released.load(SeqCst) => return,
                    Ok(_) => {
                        let mut outcome = self.outcome.lock().unwrap();
                        outcome.taken.entry(rival).or_default().insert(name.clone());
                    }
                    Err(error) if Instant::now() > self.deadline => {
                        return self.starve(rival, error.to_string());
                    }
                    Err(_) => {}
                }
            }
            if Instant::now() > self.deadline + PATIENCE {
                return self.starve(rival, "the guards were never dropped".to_owned());
            }
            thread::sleep(RETRY);
        }
    }

    fn starve(&self, rival: Rival, error: String) {
        self.outcome.lock().unwrap().starved.insert(rival, error);
    }
}
