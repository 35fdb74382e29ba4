//! Connects the clients of a scene, and lets its holders take the lock.

use std::sync::Arc;

use quorlock::{Leader, Locker};

use super::{
    command::Quorlock,
    scene::{Holder, Rival, Scene},
    workers::{Hold, PATIENCE, connect},
};
use crate::block_on;

/// The clients of one scene.
pub(super) struct Cast {
    /// One locker for each holder that is not a command. They may be clones.
    pub(super) lockers: Vec<Locker>,
    pub(super) holds: Vec<Hold>,
    /// The candidates of the holders that lead.
    pub(super) leaders: Vec<Arc<Leader>>,
    /// The rival's locker, unless it is a newcomer or a command.
    pub(super) rival: Option<Locker>,
}

impl Cast {
    pub(super) fn connect(scene: &Scene, holder_urls: &[String], rival_urls: &[String]) -> Self {
        let new_locker = |urls| connect(urls).expect("the servers are healthy");
        let count = if scene.holder == Holder::Command { 0 } else { scene.work_ends.len() };
        let mut lockers: Vec<Locker> = Vec::new();
        for _ in 0..count {
            let shared = lockers.first().filter(|_| scene.shares_locker).cloned();
            lockers.push(shared.unwrap_or_else(|| new_locker(holder_urls)));
        }
        let is_connected = scene.rival != Rival::Newcomer && !scene.rival_is_command;
        let rival = is_connected.then(|| new_locker(rival_urls));
        Self { lockers, holds: Vec::new(), leaders: Vec::new(), rival }
    }

    /// Takes the lock for each holder.
    pub(super) fn acquire(&mut self, scene: &Scene, quorlock: Option<Quorlock<'_>>) {
        match scene.holder {
            Holder::Guard => self.acquire_guards(scene),
            Holder::Term | Holder::Leader => self.campaign(scene),
            Holder::Command => self.start_jobs(scene, quorlock.expect("the run has a command")),
        }
    }

    /// Releases the holders' guards. An unconfirmed release only makes the next acquire wait.
    pub(super) fn release(&mut self) {
        for hold in self.holds.drain(..) {
            if let Hold::Guard(guard) = hold {
                let _ = guard.release();
            }
        }
    }

    /// Starts all requests together, because readers of one locker can then share an entry.
    fn acquire_guards(&mut self, scene: &Scene) {
        let requests: Vec<_> =
            self.lockers.iter().map(|it| scene.holder_request(it).acquire_async()).collect();
        let keys = scene.keys();
        for request in requests {
            let guard = block_on(request).expect("the lock is free");
            assert!(guard.resources().all(|key| keys.iter().any(|it| it.as_bytes() == key)));
            self.holds.push(Hold::Guard(guard));
        }
    }

    fn campaign(&mut self, scene: &Scene) {
        for locker in &self.lockers {
            let leader = scene.holder_request(locker).campaign().expect("the lock is exclusive");
            let leader = Arc::new(leader);
            let term = leader.elected(PATIENCE).expect("the lock is free");
            self.holds.push(match scene.holder {
                Holder::Term => Hold::Term(term),
                _ => Hold::Leader(leader.clone()),
            });
            self.leaders.push(leader);
        }
    }

    fn start_jobs(&mut self, scene: &Scene, quorlock: Quorlock<'_>) {
        for index in 0..scene.work_ends.len() {
            let job = quorlock.run(&scene.holder_arguments(index), PATIENCE);
            self.holds.push(Hold::Job(job.expect("the lock is free")));
        }
    }
}
