//! Checks that a kept-alive lock of any kind survives the loss of any minority of nodes.

use std::time::Duration;

use quorlock::{Vote, internal::keep_alive::Supervision};

use super::{Hold, Lock};
use crate::sim::{
    clock::MS,
    oracle::Check,
    schedule::WATCH_DELAY,
    world::{World, trace},
};

impl World {
    /// Checks the locks that came through the schedule's faults, once those have healed.
    pub(super) fn check_survival_after_faults(&mut self) {
        if !self.promises_survival() || self.kept_alive().is_empty() {
            return;
        }
        self.cancel_all();
        // Broken connections are noticed, and locks without a quorum end.
        self.pass(self.plan.longest_life());
        if self.kept_alive().is_empty() || !self.is_all_connected() {
            return;
        }
        for c in 0..self.plan.clients {
            while let Some(i) = self.clients[c].holds.iter().position(|hold| !hold.kept_alive) {
                self.release(c, i, false);
            }
        }
        // Abandoned keys expire, and keep-alive repairs their nodes.
        self.pass(2 * self.plan.longest_life());
        self.lose_a_minority();
    }

    /// Checks locks that were won under contention only a few round trips ago.
    pub(super) fn check_survival_after_contention(&mut self) {
        if !self.promises_survival() || !self.rng.permille(250) {
            return;
        }
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
        self.pass(self.plan.longest_life());
        if !self.until_quiet() {
            return;
        }
        let ttl = self.longest_ttl();
        let keep_alive = Some(self.plan.keep_alive(ttl));
        for c in 0..self.plan.clients {
            let lock = if self.plan.company { self.any_lock(c) } else { Lock::on(0) };
            self.ask(c, lock, ttl, None, Duration::ZERO, Supervision::Engine { keep_alive });
        }
        self.until("verdict", |world| world.clients.iter().all(|client| client.pending.is_empty()));
        if !self.plan.spreads_at_once {
            self.pass(WATCH_DELAY);
        }
        self.pass(ROUND_TRIPS * (3 * self.plan.latency).max(MS));
        self.lose_a_minority();
    }

    /// Returns `true` if a minority exists, and many round trips fit into the shortest TTL.
    pub(super) fn promises_survival(&self) -> bool {
        let is_near = self.plan.latency <= self.plan.ttls_ms[0] * MS / 100;
        let is_roomy = self.plan.ttls_ms[0] >= 100 && !self.plan.crowded;
        self.plan.repair && self.plan.nodes >= 3 && is_near && is_roomy
    }

    pub(super) fn cancel_all(&mut self) {
        for c in 0..self.plan.clients {
            while !self.clients[c].pending.is_empty() {
                self.cancel(c, 0);
            }
        }
    }

    /// Returns the tokens of the valid kept-alive locks.
    pub(super) fn kept_alive(&self) -> Vec<usize> {
        let holds = self.clients.iter().flat_map(|client| &client.holds);
        let is_kept = |hold: &&Hold| hold.kept_alive && hold.is_believed(self.now);
        holds.filter(is_kept).map(|hold| hold.token).collect()
    }

    /// Returns `true` if every client that holds a lock has a working connection to every node.
    fn is_all_connected(&self) -> bool {
        let soon = self.now + 4 * self.plan.latency;
        let works = |l: &Option<usize>| l.is_some_and(|l| self.links[l].passes_all_by(soon));
        self.nodes.iter().all(|node| node.runs(self.now))
            && self.clients.iter().filter(|client| !client.holds.is_empty()).all(|client| {
                client.links[..self.plan.nodes].iter().all(works)
                    && client
                        .engine
                        .nodes()
                        .connections()
                        .1
                        .iter()
                        .all(|vote| matches!(vote, Vote::Granted))
            })
    }

    /// Crashes or silences a largest minority for longer than any TTL.
    fn lose_a_minority(&mut self) {
        let held = self.kept_alive();
        if held.is_empty() {
            return;
        }
        let outage = self.plan.longest_life();
        let mut nodes: Vec<_> = (0..self.plan.nodes).collect();
        for _ in 0..(self.plan.nodes - 1) / 2 {
            let n = nodes.swap_remove(self.rng.below(nodes.len() as u64) as usize);
            trace!(self, "n{n} is lost");
            if self.rng.coin() {
                self.crash(n, outage, false);
            } else {
                self.blocked.iter_mut().for_each(|client| client[n] = [self.now + outage; 2]);
            }
        }
        self.pass(outage);
        let left = self.kept_alive();
        self.tally.survived += left.len() as u64;
        if let Some(t) = held.iter().find(|t| !left.contains(t)) {
            self.violated(Check::Survival, format!("t{t} is lost with a minority of nodes"));
        }
    }
}

/// The window after the last contender's verdict in which a minority may still cost a lock.
const ROUND_TRIPS: u64 = 12;
