//! Simulated callers that use the lease cache or watch their locks.

use std::time::Duration;

use quorlock::{
    Fencing,
    internal::{keep_alive::Supervision, kind::LockKind, request::Spec},
};

use super::Lock;
use crate::sim::{schedule::Mode, world::World};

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
        self.submit(c, lock, Spec { deadline, fencing, lease_cache: ttl, ..spec });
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

    /// Asks for the wanted signal of the client's latest lock that can have one.
    pub(super) fn watch(&mut self, c: usize) {
        let (now, client) = (self.clients[c].time(self.now), &mut self.clients[c]);
        if let Some(hold) = client.holds.iter().rfind(|hold| hold.watched) {
            client.engine.watch(now, hold.lease);
            self.carry(c);
        }
    }
}
