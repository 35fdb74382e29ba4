//! Checks that a waiter gets a released lock, even if notifications are missing or misleading.

use std::time::Duration;

use quorlock::internal::keep_alive::Supervision;

use super::Lock;
use crate::sim::{
    clock::MS,
    oracle::Check,
    schedule::{GRACE, NEVER},
    world::{Event, World, trace},
};

impl World {
    /// Checks that a lock passes promptly from client 0 to client 1 after extensions, muted
    /// notifications or broken connections.
    pub fn check_waiting(&mut self) {
        let is_near = self.plan.latency <= self.plan.ttls_ms[0] * MS / 100;
        if self.plan.clients < 2 || self.plan.crowded || !is_near {
            return;
        }
        let is_told = self.clients[1].engine.stats().nodes.iter().all(|node| node.tells);
        if !is_told || !self.waits() {
            return;
        }
        let attempts = |world: &Self| world.clients[1].engine.counts().attempts;
        let ttl = self.longest_ttl();
        match self.rng.below(3) {
            // Skip fenced locks, whose first extensions are irregular while late nodes join.
            0 if !self.plan.mode.is_fenced() => {
                let (before, began) = (attempts(self), self.now);
                for extension in 0..EXTENSIONS {
                    let due = began + (extension + 1) * ttl.millis() * MS / 3;
                    self.pass(due - self.now);
                    if !self.extends(0, 0) || !self.until_quiet() {
                        return;
                    }
                }
                // Without the wait queue, the waiter cannot tell an extension from a release.
                let allowed = if self.plan.queues(1) { 0 } else { EXTENSIONS };
                if attempts(self) > before + allowed {
                    let what = "c1 takes extensions for releases".into();
                    return self.violated(Check::Progress, what);
                }
            }
            1 if self.plan.recheck < NEVER => {
                trace!(self, "nobody tells c1");
                self.nodes.iter_mut().for_each(|node| node.mute = true);
            }
            _ => {
                trace!(self, "c1 is cut off");
                for l in self.clients[1].links.into_iter().flatten() {
                    self.links[l].node_open = false;
                    self.push(self.now + self.plan.latency, Event::Broken(l));
                }
            }
        }
        self.release(0, 0, false);
        if !self.until_quiet() {
            return;
        }
        // To a queued waiter, a release that does not serve the queue looks like a deletion.
        if self.plan.queues(1) && !self.plan.queues(0) {
            self.pass(GRACE);
        }
        let usual = ttl.millis() * MS / 2;
        self.pass(usual);
        if self.clients[1].last.is_none() && self.nodes[0].mute {
            // The recheck interval grows with each refusal. A fenced acquisition follows the check.
            let longest = RECHECK_GROWTH * self.plan.recheck.as_nanos() as u64;
            self.pass((longest + 10 * self.plan.latency).saturating_sub(usual));
        }
        if self.clients[1].last.is_none() {
            self.violated(Check::Progress, "c1 waits for a lock that is free".into());
        }
        self.let_go(1);
    }

    /// Makes client 0 hold the lock and client 1 wait for it. Returns `true` if that succeeded.
    fn waits(&mut self) -> bool {
        let ttl = self.longest_ttl();
        let attempts = |world: &Self| world.clients[1].engine.counts().attempts;
        let before = attempts(self);
        for c in 0..2 {
            self.clients[c].last = None;
            let care = Supervision::Engine { keep_alive: None };
            let deadline = self.clients[c].time(self.now).after(ttl.duration() * 10);
            self.ask(c, Lock::on(0), ttl, Some(deadline), Duration::ZERO, care);
            if c == 0 && !self.until("verdict", |world| world.clients[0].last.is_some()) {
                return false;
            }
        }
        // The links are also quiet between the waiter's clock readings and its first offer.
        let has_asked = |world: &Self| attempts(world) > before || world.clients[1].last.is_some();
        self.until("first attempt", has_asked)
            && self.until_quiet()
            && self.clients[1].last.is_none()
            && !self.clients[0].holds.is_empty()
    }
}

/// The documented limit of the recheck interval, as a multiple of `Builder::recheck`.
const RECHECK_GROWTH: u64 = 6;

/// The number of extensions, which must fit within the waiter's deadline.
const EXTENSIONS: u64 = 12;
