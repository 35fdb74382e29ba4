//! The final phase of a schedule, which checks cleanup and progress after all faults have healed.

use std::time::Duration;

use quorlock::{
    Vote,
    internal::{keep_alive::Supervision, queue::CALL, ttl::Ttl},
};

use super::{Hold, Lock};
use crate::sim::{
    clock::MS,
    node::KEYS_MAX,
    oracle::Check,
    world::{World, trace},
};

impl World {
    /// Heals all faults and releases all locks, then checks that no keys remain and that locks
    /// work.
    pub fn finish(&mut self) {
        if self.oracle.violation.is_some() {
            return;
        }
        trace!(self, "all faults heal");
        self.heal();
        if self.plan.mode.is_endpoint() {
            return self.finish_on_endpoints();
        }
        self.check_survival_after_faults();
        for c in 0..self.plan.clients {
            self.check_repairs(c);
            self.let_go(c);
        }
        if !self.until_quiet() {
            return;
        }
        for c in 0..self.plan.clients {
            self.nudge(c);
        }
        if !self.until_quiet() {
            return;
        }
        self.check_let_go();
        if self.clients.iter().any(|client| client.engine.ended_guards() > 0) {
            self.violated(Check::Leftover, "an engine remembers a guard that is gone".into());
        }
        self.pass(self.plan.longest_life() + 2 * MS);
        self.check_no_keys("after the longest life");
        for c in 0..self.plan.clients {
            if self.oracle.violation.is_none() && !self.hopeless {
                self.make_progress(c);
            }
        }
        if self.until_quiet() {
            self.check_no_keys("after the last release");
            self.expire_queues();
            self.check_overtaking();
            match self.plan.company {
                true => self.check_company(),
                false => self.check_waiting(),
            }
            self.check_survival_after_contention();
            self.check_defence();
            self.check_some_ending();
            self.check_cache();
            self.check_flush();
        }
    }

    /// Checks that idle clients find every primary, and that locks work there.
    fn finish_on_endpoints(&mut self) {
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until("connection to every primary", |world| {
            let mut links = world.clients.iter().flat_map(|it| &it.links[..world.plan.nodes]);
            links.all(|l| l.is_some_and(|l| !world.links[l].is_former))
        });
        self.pass(ROLE_POLL + self.plan.longest_life());
        for c in 0..self.plan.clients {
            if self.until_quiet() && self.oracle.violation.is_none() {
                self.make_progress(c);
            }
        }
    }

    fn heal(&mut self) {
        self.calm = true;
        self.blocked = Default::default();
        // A lost guard that is defended for ever would keep a later holder from some nodes.
        for hold in self.clients.iter_mut().flat_map(|client| &mut client.holds) {
            hold.work.is_attended = false;
        }
        for node in &mut self.nodes {
            node.refusing = None;
            node.slowness = 0;
            node.error_next = false;
            node.wrong_next = false;
        }
        // Each suspended client already has a wake-up event.
        for c in 0..self.plan.clients {
            self.until("wake", |world| !world.clients[c].sleeps(world.now));
        }
    }

    pub fn longest_ttl(&self) -> Ttl {
        Ttl::parse(Duration::from_millis(self.plan.ttls_ms[2]), self.plan.drift).unwrap()
    }

    /// Checks that repeated extensions bring a lock to every reachable node, and that each then
    /// counts.
    fn check_repairs(&mut self, c: usize) {
        let held = |hold: &Hold| !hold.watched && hold.is_believed(self.now);
        let Some(i) = self.clients[c]
            .holds
            .iter()
            .position(held)
            .filter(|_| self.plan.repair && !self.plan.company)
        else {
            return;
        };
        let hold = self.clients[c].holds[i];
        let (_, ready) = self.clients[c].engine.nodes().connections();
        let is_near =
            |n: &usize| matches!(ready[*n], Vote::Granted) && self.can_be_put_back(c, *n, hold);
        let near: Vec<_> = (0..self.plan.nodes).filter(is_near).collect();
        // One extension finds the missing keys, one repairs them, and one lets those nodes join.
        // Keys may expire in between, so allow many more.
        let mut in_vain = 0;
        for _ in 0..60 {
            if !self.clients[c].holds[i].is_believed(self.now) || !self.extends(c, i) {
                return;
            }
            self.pass(self.plan.latency * 10);
            let Some(n) = near.iter().copied().find(|n| !self.counts(c, *n, hold)) else {
                return;
            };
            // Another client may hold the key on that node for a while.
            in_vain = if self.can_be_put_back(c, n, hold) { in_vain + 1 } else { 0 };
            if in_vain == 12 {
                let what = format!("c{c}: n{n} never counts for t{}", hold.token);
                return self.violated(Check::Progress, what);
            }
        }
    }

    /// Returns `true` if node `n` has the key and did not vote against the latest extension.
    fn counts(&self, c: usize, n: usize, hold: Hold) -> bool {
        let now = self.clients[c].time(self.now);
        let extension = self.clients[c].engine.votes(now, hold.lease).and_then(|votes| votes.1);
        let vote = extension.as_ref().and_then(|extension| extension.votes().nth(n));
        // A vote is still pending if the quorum was reached without it.
        let counts = matches!(vote, Some((_, Vote::Granted | Vote::Pending)));
        counts && self.nodes[n].holder(self.now, hold.lock.first()).is_some()
    }

    /// Extends a lock and waits for the result. Returns `true` on success.
    pub fn extends(&mut self, c: usize, i: usize) -> bool {
        let lease = self.clients[c].holds[i].lease;
        self.clients[c].extension = Some((lease, None));
        self.extend(c, i, self.longest_ttl());
        let result = |world: &Self| world.clients[c].extension.and_then(|(_, result)| result);
        self.until("extension", |world| result(world).is_some()) && result(self) == Some(true)
    }

    pub fn let_go(&mut self, c: usize) {
        if self.rng.permille(200) {
            self.close_locker(c);
        }
        while !self.clients[c].pending.is_empty() {
            self.cancel(c, 0);
        }
        while !self.clients[c].holds.is_empty() {
            self.release(c, 0, false);
        }
        if self.clients[c].engine.counts().cached > 0 {
            let now = self.clients[c].time(self.now);
            self.clients[c].engine.clear_cache(now);
            self.carry(c);
        }
    }

    /// Closes the locker of client `c`, and gives its guards some time to stop.
    pub(super) fn close_locker(&mut self, c: usize) {
        trace!(self, "c{c} closes");
        let now = self.clients[c].time(self.now);
        self.clients[c].pending.clear();
        // The extensions that a holder has requested by now still run, one after the other.
        let extensions = self.clients[c].holds.iter().map(|hold| hold.extending).max();
        let lifetime = self.plan.longest_life() * u64::from(1 + extensions.unwrap_or(0));
        self.clients[c].engine.close(now);
        self.carry(c);
        self.check_closing(c);
        if self.clients[c].holds.is_empty() {
            return;
        }
        let stopping = self.rng.pick(&[0, 4 * self.plan.latency, lifetime]);
        self.pass(stopping);
        let is_valid = |hold: &Hold| !hold.work.has_keep_alive && hold.is_believed(self.now);
        if stopping == lifetime && self.clients[c].holds.iter().any(is_valid) {
            self.violated(Check::Extension, format!("c{c} extends a fixed lease while it closes"));
        }
    }

    /// Sends new traffic if releases are pending, which makes the engine retry deferred ones.
    fn nudge(&mut self, c: usize) {
        if self.clients[c].engine.leases().releasing() > 0 {
            let ttl = self.ttl();
            self.clients[c].last = None;
            self.ask(c, Lock::on(0), ttl, None, Duration::ZERO, Supervision::Holder);
            self.until("verdict", |world| world.clients[c].last.is_some());
            self.let_go(c);
        }
    }

    /// Returns for how long the entries and reservations that faults have left in the wait queues
    /// may keep a new waiter from the first resource.
    fn delay_by_abandoned_entries(&self) -> Duration {
        let entries = self.nodes.iter().map(|node| node.queue(0).map_or(0, |it| it.entries.len()));
        // One more call covers clock drift.
        let calls = entries.max().filter(|most| *most > 0).map_or(0, |most| most as u32 + 1);
        let is_reserved = self.nodes.iter().any(|node| node.is_reserved(0));
        CALL * calls + if is_reserved { BLOCK } else { Duration::ZERO }
    }

    /// Deletes what faults have left in the wait queues, as its expiry would. The checks that
    /// follow can then demand prompt grants.
    pub(super) fn expire_queues(&mut self) {
        for n in 0..self.plan.nodes {
            let server = &mut self.nodes[n].server;
            server.sets.clear();
            server.keys.clear();
            (0..KEYS_MAX as u8).for_each(|key| self.changed(n, key, None));
        }
    }

    /// Checks that client `c` can acquire, extend and release a lock.
    fn make_progress(&mut self, c: usize) {
        let ttl = self.longest_ttl();
        self.clients[c].last = None;
        self.clients[c].last_release = None;
        let patience = ttl.duration() * 10 + self.delay_by_abandoned_entries();
        let deadline = self.clients[c].time(self.now).after(patience);
        self.ask(c, Lock::on(0), ttl, Some(deadline), Duration::ZERO, Supervision::Holder);
        if !self.until("verdict", |world| world.clients[c].last.is_some()) {
            return;
        }
        match self.clients[c].last.take() {
            Some(Ok(())) => {}
            other => {
                let what = format!("c{c} gets no lock though nothing is wrong: {other:?}");
                return self.violated(Check::Progress, what);
            }
        }
        if self.clients[c].holds.is_empty() {
            return; // The oracle is ignoring this kind of violation.
        }
        if !self.extends(c, 0) {
            self.violated(Check::Progress, format!("c{c} cannot extend though nothing is wrong"));
        }
        self.release(c, 0, true);
        let told = self.until("release", |world| world.clients[c].last_release.is_some());
        if told && self.clients[c].last_release != Some(true) {
            self.violated(Check::Progress, format!("c{c} cannot release though nothing is wrong"));
        }
    }
}

/// The interval at which an idle client checks the role of a replicated node.
const ROLE_POLL: u64 = 3000 * MS;

/// The longest time for which a wait queue reserves a lock without hearing from a waiter.
const BLOCK: Duration = Duration::from_millis(750);
