//! One client waits for what another has. Nothing is wrong with either, but for what the nodes tell.

use std::time::Duration;

use quorlock::internal::keep_alive::Care;

use super::Lock;
use crate::{
    clock::MS,
    oracle::Check,
    schedule::NEVER,
    world::{Event, World, trace},
};

impl World {
    /// The lock goes from one to the other soon, whatever became of the word that it is free.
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
            // Where a node may come late to a lock, its first extensions are not alike.
            0 if !self.plan.mode.is_fenced() => {
                let (before, began) = (attempts(self), self.now);
                for extension in 0..EXTENSIONS {
                    let due = began + (extension + 1) * ttl.millis() * MS / 3;
                    self.pass(due - self.now);
                    if !self.extends(0, 0) || !self.until_quiet() {
                        return;
                    }
                }
                // Before there were two, nobody knows what they look like; and where nodes are far away for such a ttl,
                // some come early or late by all the clocks that they are measured with.
                if attempts(self) > before + EXTENSIONS * 2 / 3 {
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

    /// The first client has the lock, and the second one has been refused and waits.
    fn waits(&mut self) -> bool {
        let ttl = self.longest_ttl();
        for c in 0..2 {
            self.clients[c].last = None;
            let care = Care::Engine { keep_alive: None };
            let deadline = self.clients[c].time(self.now).after(ttl.duration() * 10);
            self.ask(c, Lock::on(0), ttl, Some(deadline), Duration::ZERO, care);
            if c == 0 && !self.until("verdict", |world| world.clients[0].last.is_some()) {
                return false;
            }
        }
        self.until_quiet() && self.clients[1].last.is_none() && !self.clients[0].holds.is_empty()
    }
}

/// The documented limit of the recheck interval, as a multiple of `Builder::recheck`.
const RECHECK_GROWTH: u64 = 6;

/// Within the time that the waiter has.
const EXTENSIONS: u64 = 12;
