//! Checks that a guard whose keys vanish keeps others out until its work has stopped.
//!
//! Client 0 holds a lock, and the others are its rivals. They either wait from before the deletion,
//! or begin after the write-back. The guarantees exclude a request that falls between the two,
//! except after a flush.

use std::time::Duration;

use quorlock::{
    RestartGuard,
    internal::{
        keep_alive::{KeepAliveParams, Supervision},
        kind::LockKind,
        request::Spec,
        ttl::Ttl,
    },
};

use super::{Hold, Lock};
use crate::sim::{
    clock::{At, MS},
    node::name,
    oracle::Check,
    schedule::{GRACE, WATCH_DELAY},
    world::{World, trace},
};

impl World {
    /// Deletes the keys of a watched lock after all faults have healed, and lets its guards linger.
    pub(super) fn check_defence(&mut self) {
        let ttl = self.longest_ttl();
        let keep_alive = self.rng.coin().then(|| self.plan.keep_alive(ttl));
        if !self.promises_defence() || !self.hold_for_defence(ttl, keep_alive) {
            return;
        }
        let lock = self.clients[0].holds[0].lock;
        let has_waiters = (0..self.plan.clients).all(|c| self.plan.queues(c)) && self.rng.coin();
        if has_waiters {
            self.start_rivals(lock);
        }
        let delay = self.rng.below(self.plan.ttls_ms[0] * MS / 2);
        self.pass(WATCH_DELAY + self.reaction_time() + delay);
        let all = (1 << self.plan.nodes) - 1;
        let some = self.rng.below(u64::from(all)) as u8 + 1;
        let nodes = self.rng.pick(&[all, some]);
        self.delete_under_guard(lock, nodes);
        let is_lost = nodes.count_ones() as usize > self.plan.nodes / 2;
        if is_lost && self.clients[0].holds.iter().any(|hold| !hold.lost) {
            self.violated(Check::Loss, "c0 is not told that a quorum has lacked its lock".into());
        }
        if !has_waiters {
            let nodes = self.rng.below(u64::from(all) + 1) as u8;
            self.delete_under_guard(lock, nodes);
            self.start_rivals(lock);
        }
        self.linger(true);
        self.tally.defended += u64::from(is_lost && self.plan.clients > 1);
        self.cancel_all();
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
    }

    /// Flushes nodes at any time of a hold. Rivals wait from before, or begin at that moment.
    pub(super) fn check_flush(&mut self) {
        if !self.promises_defence() || self.rng.coin() {
            return;
        }
        if self.plan.restart_guard == RestartGuard::Off {
            self.plan.restart_guard = RestartGuard::AfterChange;
        }
        let ttl = self.longest_ttl();
        let keep_alive = self.rng.coin().then(|| self.plan.keep_alive(ttl));
        if !self.hold_for_defence(ttl, keep_alive) {
            return;
        }
        let lock = self.clients[0].holds[0].lock;
        let has_waiters = self.rng.coin();
        if has_waiters {
            self.start_rivals(lock);
        }
        let delay = self.rng.below(2 * WATCH_DELAY).min(self.plan.ttls_ms[0] * MS / 2);
        self.pass(delay);
        for token in &mut self.oracle.tokens {
            token.deleted = true;
        }
        let all = (1 << self.plan.nodes) - 1;
        let some = self.rng.below(all) + 1;
        let nodes = self.rng.pick(&[all, some]);
        (0..self.plan.nodes).filter(|n| nodes & (1 << n) != 0).for_each(|n| self.flush(n));
        if !has_waiters {
            self.start_rivals(lock);
        }
        self.keep_rivals_out(self.now + 3 * GRACE + 4 * self.reaction_time());
        self.linger(nodes.count_ones() as usize > self.plan.nodes / 2);
        self.tally.flushed += u64::from(self.plan.clients > 1);
        self.cancel_all();
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
    }

    /// Returns `true` if every node notifies, and a lock lasts well beyond the start of its watch.
    pub(super) fn promises_defence(&self) -> bool {
        let is_near = self.plan.latency <= self.plan.ttls_ms[0] * MS / 100;
        let is_roomy = self.plan.ttls_ms[0] * MS >= 2 * WATCH_DELAY && !self.plan.crowded;
        let is_muted = self.nodes.iter().any(|node| node.mute || node.plain);
        let is_notified = self.plan.tracking && self.plan.queues(0) && !is_muted;
        self.plan.repair && is_near && is_roomy && is_notified
    }

    /// Returns the time in which a holder notices a deletion and writes its key back. It reads a key
    /// at most every 10 ms for each of its holders, and a node may lack the script.
    pub(super) fn reaction_time(&self) -> u64 {
        10 * MS * self.clients[0].holds.len() as u64 + 12 * self.plan.latency
    }

    /// Gives client 0 a lock on every node, with all its permits or several readers. Returns `true`
    /// if that succeeded.
    pub(super) fn hold_for_defence(
        &mut self,
        ttl: Ttl,
        keep_alive: Option<KeepAliveParams>,
    ) -> bool {
        self.cancel_all();
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
        self.pass(self.plan.longest_life());
        // New processes have no connection that a fault has broken unnoticed.
        (0..self.plan.clients).for_each(|c| self.client_crashes(c));
        if !self.until_quiet() {
            return false;
        }
        self.expire_queues();
        let lock = if self.plan.company { self.any_lock(0) } else { Lock::on(0) };
        let guards = match lock.kind {
            LockKind::Permit => self.plan.permits as usize,
            LockKind::Shared => self.rng.between(1, 3) as usize,
            _ => 1,
        };
        for _ in 0..guards {
            self.ask(0, lock, ttl, None, Duration::ZERO, Supervision::Engine { keep_alive });
            self.until("verdict", |world| world.clients[0].pending.is_empty());
        }
        if self.rng.permille(200) {
            self.watch(0);
        }
        self.until_quiet() && self.clients[0].holds.len() == guards
    }

    /// Makes every other client wait for a lock that conflicts with `held`.
    pub(super) fn start_rivals(&mut self, held: Lock) {
        let lock = if held.kind == LockKind::Permit { held } else { Lock::on(held.first()) };
        let resource = lock.names();
        let ttl = self.longest_ttl();
        for c in 1..self.plan.clients {
            let deadline = Some(self.clients[c].time(self.now).after(ttl.duration() * 20));
            let spec = self.spec(lock, &resource, ttl, Supervision::Holder);
            self.submit(c, lock, Spec { deadline, ..spec });
        }
    }

    /// Deletes the first key of `lock` on the bit set `nodes`, and checks that it is written back.
    pub(super) fn delete_under_guard(&mut self, lock: Lock, nodes: u8) {
        let key = lock.first();
        let mut deleted = Vec::new();
        for n in (0..self.plan.nodes).filter(|n| nodes & (1 << n) != 0) {
            trace!(self, "n{n} loses key {key}");
            deleted.push((n, self.holder_count(n, key)));
            self.nodes[n].server.write(name(key), None);
            self.changed(n, key, None);
        }
        for token in &mut self.oracle.tokens {
            token.deleted |= token.client == 0;
        }
        self.keep_rivals_out(self.now + self.reaction_time());
        let is_missing = |(n, count): &&(usize, usize)| self.holder_count(*n, key) < *count;
        if let Some((n, _)) = deleted.iter().find(is_missing)
            && self.clients[0].holds.iter().all(|hold| self.now < hold.stops_by)
        {
            self.violated(Check::Defence, format!("c0 does not write its key back to n{n}"));
        }
    }

    /// Returns the number of entries that client 0 has in `key` on node `n`.
    pub(super) fn holder_count(&mut self, n: usize, key: u8) -> usize {
        let mut holders = self.nodes[n].holders(self.now);
        holders.retain(|holder| {
            let t = self.oracle.find(holder.token);
            holder.key == key && self.oracle.tokens[t].client == 0
        });
        holders.len()
    }

    /// Drops the guards of client 0 one by one, or keeps the lost ones beyond their last validity.
    /// Checks that a rival gets the lock then, and no sooner.
    ///
    /// Unless a lost lock `is_denied`, it has expired because its written-back nodes have no vote. Its
    /// failed extensions have then renewed the keys for another TTL.
    fn linger(&mut self, is_denied: bool) {
        let holds = &self.clients[0].holds;
        let last = holds.iter().map(|hold| hold.stops_by).max().expect("client 0 has a guard");
        if holds.iter().all(|hold| hold.lost) && self.rng.coin() {
            self.keep_rivals_out(last + self.plan.ttls_ms[2] * MS / 20);
            if !is_denied {
                self.pass(self.plan.ttls_ms[2] * MS);
            }
            self.expect_rival("has outlasted its last validity");
            return;
        }
        while !self.clients[0].holds.is_empty() {
            let stopping = self.rng.below(self.plan.ttls_ms[0] * MS / 2);
            self.keep_rivals_out(self.now + stopping);
            let reported = self.rng.coin();
            self.release(0, 0, reported);
        }
        // The keys of a defence that has ended outlive it by the drift allowance.
        let drift = if self.now < last { 0 } else { self.plan.ttls_ms[2] * MS / 20 };
        self.pass(8 * self.plan.latency + drift);
        for n in 0..self.plan.nodes {
            if (0..self.plan.resources).any(|key| self.holder_count(n, key) > 0) {
                self.violated(Check::Defence, format!("n{n} has a key of c0 after its release"));
            }
        }
        self.expect_rival("is released");
    }

    /// Lets the time pass `until`, and checks that no rival gets a lock while client 0 may work.
    fn keep_rivals_out(&mut self, until: At) {
        while self.now < until && self.oracle.violation.is_none() {
            self.pass((until - self.now).min(2 * MS));
            let holds = &self.clients[0].holds;
            let working = holds.iter().filter(|hold| self.now < hold.stops_by).count();
            let rivals = self.rivals().count();
            let room = match holds.first() {
                Some(hold) if hold.lock.kind == LockKind::Permit => self.plan.permits as usize,
                _ => working,
            };
            if working > 0 && working + rivals > room {
                self.violated(Check::Defence, "a rival gets the lock while c0 works".into());
            }
        }
    }

    /// Checks that a rival has got the lock within the grace, a third of a TTL and its retry delays.
    pub(super) fn expect_rival(&mut self, guard: &str) {
        let retries = 2 * self.plan.retry.1.as_nanos() as u64;
        self.pass(GRACE + self.plan.ttls_ms[2] * MS / 3 + retries);
        if self.plan.clients > 1 && self.clients[1..].iter().all(|it| it.holds.is_empty()) {
            self.violated(Check::Defence, format!("rivals wait for a guard that {guard}"));
        }
    }

    /// Returns the valid locks of the rivals.
    fn rivals(&self) -> impl Iterator<Item = &Hold> {
        let holds = self.clients[1..].iter().flat_map(|client| &client.holds);
        holds.filter(|hold| hold.is_believed(self.now))
    }
}
