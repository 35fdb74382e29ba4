//! Simulated callers that use the lease cache or watch their locks.

use std::time::Duration;

use quorlock::{
    Fencing,
    internal::{keep_alive::Supervision, kind::LockKind, request::Spec},
};

use super::Lock;
use crate::sim::{clock::MS, oracle::Check, schedule::Mode, world::World};

impl World {
    /// Takes a step in a sticky schedule. Returns `false` if a random step should be taken instead.
    pub(super) fn act_sticky(&mut self, c: usize, fencing: Fencing) -> bool {
        let (pending, holds) = (self.clients[c].pending.len(), self.clients[c].holds.len());
        if c != 0 {
            return pending + holds == 0 && self.rng.permille(930);
        }
        if pending > 0 || holds > 1 || self.rng.permille(150) {
            return false;
        }
        if holds == 1 {
            let reported = self.rng.coin();
            self.release(c, 0, reported);
        }
        // Otherwise the lease stays idle until the next step.
        if holds == 0 || self.rng.coin() {
            self.repeat_request(c, fencing);
        }
        true
    }

    /// Requests the first resource on terms that a cached lease can meet.
    fn repeat_request(&mut self, c: usize, fencing: Fencing) {
        let (lock, ttl) = (Lock::on(0), self.longest_ttl());
        let supervision = match self.care(ttl) {
            Supervision::Holder => Supervision::Engine { keep_alive: None },
            supervised => supervised,
        };
        let deadline =
            self.rng.coin().then(|| self.clients[c].time(self.now).after(ttl.duration()));
        let resource = lock.names();
        let spec = self.spec(lock, &resource, ttl, supervision);
        self.submit(c, lock, Spec { deadline, fencing, lease_cache: Some(ttl), ..spec });
    }

    /// Releases an exclusive lock and requests it again, which may hit the cache. Among all lock kinds,
    /// that rarely happens by chance. Returns `false` if the client has other requests or locks.
    pub(super) fn retake(&mut self, c: usize) -> bool {
        let lock = match (&*self.clients[c].pending, &*self.clients[c].holds) {
            ([], []) if !matches!(self.plan.mode, Mode::Deleted) => Lock::on(0),
            ([], &[hold]) if hold.lock.kind == LockKind::Exclusive => {
                self.release(c, 0, true);
                hold.lock
            }
            _ => return false,
        };
        let ttl = self.longest_ttl();
        let care = self.care(ttl);
        self.ask(c, lock, ttl, None, Duration::ZERO, care);
        true
    }

    /// Puts a lock into the cache of client 0 after all faults have healed. Then checks its recall by
    /// a try, or its reuse while a node hangs.
    pub(super) fn check_cache(&mut self) {
        if !self.plan.caching || !self.promises_survival() {
            return;
        }
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
        self.pass(self.plan.longest_life());
        let is_kept_alive = self.rng.coin();
        if !self.until_quiet() || !self.is_cached_after_use(is_kept_alive) {
            return;
        }
        if self.plan.clients > 1 && self.plan.queues(1) && self.rng.coin() {
            let recalls = self.clients[0].engine.counts().cache_recalls;
            self.try_with_cache(1, false);
            self.pass(10 * self.plan.latency);
            let is_recalled = self.clients[0].engine.counts().cache_recalls > recalls;
            if is_recalled && self.is_cached_after_use(is_kept_alive) {
                self.violated(Check::Reuse, "c0 caches a lock that c1 tries".into());
            }
            return;
        }
        self.pass(self.plan.node_timeout.as_nanos() as u64);
        // A link that an earlier fault has broken unnoticed would make the hung node the second.
        if !self.clients[0]
            .engine
            .nodes()
            .connections()
            .1
            .iter()
            .all(|vote| matches!(vote, quorlock::Vote::Granted))
        {
            return;
        }
        let (n, outage) =
            (self.rng.below(self.plan.nodes as u64) as usize, self.plan.longest_life());
        self.blocked[0][n] = [self.now + 2 * outage; 2];
        self.try_with_cache(0, true);
        let held = self.kept_alive();
        self.pass(outage);
        if self.kept_alive() != held {
            self.violated(Check::Survival, format!("c0 loses a lock to n{n}, which hung before"));
        }
    }

    /// Lets client 0 hold the first resource for an instant. Returns `true` if it stays in the cache.
    fn is_cached_after_use(&mut self, is_kept_alive: bool) -> bool {
        self.try_with_cache(0, is_kept_alive);
        if !self.clients[0].holds.is_empty() {
            self.release(0, 0, false);
        }
        // The watch reads a node at most every 10 ms.
        self.pass(10 * self.plan.latency + 10 * MS);
        self.clients[0].engine.counts().cached > 0
    }

    /// Tries the first resource with the lease cache, and waits for the result.
    fn try_with_cache(&mut self, c: usize, is_kept_alive: bool) {
        let (lock, ttl) = (Lock::on(0), self.longest_ttl());
        let steps = self.plan.keep_alive(ttl);
        let supervision = Supervision::Engine { keep_alive: is_kept_alive.then_some(steps) };
        let fencing = if self.plan.mode.is_fenced() { Fencing::Confirmed } else { Fencing::Off };
        let resource = lock.names();
        let spec = self.spec(lock, &resource, ttl, supervision);
        self.submit(c, lock, Spec { fencing, lease_cache: Some(ttl), ..spec });
        self.until("verdict", |world| world.clients[c].pending.is_empty());
    }

    /// Asks for the wanted signal of the client's latest lock that can have one.
    pub(super) fn watch(&mut self, c: usize) {
        let (now, client) = (self.clients[c].time(self.now), &mut self.clients[c]);
        if let Some(hold) = client.holds.iter().rfind(|hold| hold.watched) {
            client.engine.watch(now, hold.lease);
            self.carry(c);
        }
    }

    /// Watches every third token of client `c` for deletion, as a leader does.
    pub(super) fn watch_deletion(&mut self, c: usize) {
        let (now, client) = (self.clients[c].time(self.now), &mut self.clients[c]);
        if let Some(hold) = client.holds.iter().rfind(|hold| hold.watched && hold.token % 3 == 1) {
            client.engine.watch_deletion(now, hold.lease);
            self.carry(c);
        }
    }
}
