//! Takes the locks of a scene, and keeps their guards.

use std::time::{Duration, Instant};

use quorlock::{Builder, LockGuard, Locker};

use super::scene::Scene;
use crate::{
    block_on,
    overlaps::workers::{connect, connect_with},
    secs,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum WriteBacks {
    On,
    /// The control, which shows how many locks an eviction costs by itself.
    Off,
}

pub(super) struct Holders {
    holds: Vec<Hold>,
    /// The holders that have stopped after a loss.
    stopped: usize,
    /// The lockers stay open after their guards, so that they can send the releases.
    lockers: Vec<Locker>,
}

struct Hold {
    guard: LockGuard,
    /// When the holder noticed that its lock is lost.
    told_at: Option<Instant>,
}

/// The acquires that are in flight at once, which is far below an overload.
const BATCH: usize = 500;
/// The time that work needs to stop.
const STOP_TIME: Duration = secs(1);

impl Holders {
    /// Takes the locks that [`Scene::names`] has returned.
    pub(super) fn acquire(
        scene: Scene,
        names: &[String],
        urls: &[String],
        write_backs: WriteBacks,
    ) -> Self {
        let new_locker = |_| {
            let locker = match write_backs {
                WriteBacks::On => connect(urls),
                WriteBacks::Off => connect_with(&Builder::new().nodes(urls).repair(false)),
            };
            locker.expect("the servers are healthy")
        };
        let lockers: Vec<_> = (0..=scene.readers).map(new_locker).collect();
        let mut guards = Vec::new();
        for reader in &lockers[1..] {
            guards.push(read(reader, &names[0]));
        }
        for batch in names[1..].chunks(BATCH) {
            let requests: Vec<_> =
                batch.iter().map(|name| lockers[0].lock(name).acquire_async()).collect();
            guards.extend(requests.into_iter().map(|it| block_on(it).expect("the lock is free")));
        }
        let holds = guards.into_iter().map(|guard| Hold { guard, told_at: None }).collect();
        Self { holds, stopped: 0, lockers }
    }

    /// Takes the shared lock `name` once more, with the locker that has no reader yet.
    pub(super) fn add_reader(&self, name: &str) -> LockGuard {
        read(&self.lockers[0], name)
    }

    /// Returns the number of guards that have lost their lock so far.
    pub(super) fn lost(&self) -> usize {
        self.stopped + self.holds.iter().filter(|hold| !hold.guard.is_valid()).count()
    }

    /// Drops each guard whose work has had the time to stop since an earlier call found it lost.
    pub(super) fn drop_stopped(&mut self) {
        let now = Instant::now();
        let count = self.holds.len();
        self.holds.retain_mut(|hold| {
            hold.guard.is_valid() || now < *hold.told_at.get_or_insert(now) + STOP_TIME
        });
        self.stopped += count - self.holds.len();
    }

    pub(super) fn drop_guards(&mut self) {
        self.holds.clear();
    }
}

fn read(locker: &Locker, name: &str) -> LockGuard {
    locker.lock(name).shared().acquire().expect("no writer waits")
}
