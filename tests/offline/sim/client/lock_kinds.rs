//! Caller operations and progress checks for shared, multi-resource and semaphore locks.

use std::time::Duration;

use quorlock::internal::{
    keep_alive::Supervision, kind::LockKind, lease::Ownership, request::Spec, ttl::Ttl,
};

use super::{Hold, Lock};
use crate::sim::{
    clock::MS,
    oracle::Check,
    schedule::Mode,
    world::{World, trace},
};

impl World {
    /// Draws a lock of any kind. It often matches one that client `c` holds, to allow a handoff.
    pub(super) fn any_lock(&mut self, c: usize) -> Lock {
        if let Some(hold) = self.clients[c].holds.first().filter(|_| self.rng.permille(300)) {
            let kind = if hold.lock.kind.is_plain() { Exclusive } else { hold.lock.kind };
            return Lock { kind, ..hold.lock };
        }
        use LockKind::{Exclusive, MultiResource, Permit, Shared};
        if self.plan.only_permits {
            return Lock { kind: Permit, keys: 1 };
        }
        let resources = u64::from(self.plan.resources);
        let kind = self.rng.pick(&[
            Exclusive,
            Exclusive,
            Shared,
            Shared,
            Shared,
            MultiResource,
            MultiResource,
            Permit,
        ]);
        let first = 1 << self.rng.below(resources);
        let others = if kind == MultiResource { self.rng.below(1 << resources) as u8 } else { 0 };
        if self.plan.mode == Mode::MixedTtls && (first | others) & 1 != 0 {
            // The resource with the long TTL is never locked together with another.
            return Lock { kind, keys: 1 };
        }
        Lock { kind, keys: first | others }
    }

    /// Returns the maximum number of holders, or 0 for an exclusive kind.
    pub(super) fn most(&self, lock: Lock) -> u32 {
        match lock.kind {
            LockKind::Permit => self.plan.permits,
            LockKind::Shared => 1 + self.plan.permits,
            _ => 0,
        }
    }

    /// Occasionally downgrades an exclusive lock or releases one resource of a multi-resource lock.
    /// Returns `true` if it did.
    pub(super) fn reduce(&mut self, c: usize) -> bool {
        let holds = self.clients[c].holds.len();
        if holds == 0 || !self.rng.permille(300) {
            return false;
        }
        let i = self.rng.below(holds as u64) as usize;
        let Hold { lock, .. } = self.clients[c].holds[i];
        if lock.kind.is_plain() {
            self.downgrade(c, i);
        } else if lock.keys.count_ones() > 1 {
            self.release_one(c, i);
        } else {
            return false;
        }
        true
    }

    fn downgrade(&mut self, c: usize, i: usize) {
        let hold = &mut self.clients[c].holds[i];
        trace!(self, "c{c} goes on with t{} as a reader", hold.token);
        hold.lock.kind = LockKind::Shared;
        let lease = hold.lease;
        let now = self.clients[c].time(self.now);
        self.clients[c].engine.downgrade(now, lease).expect("simulated nodes have no ACL");
        self.tally.downgrades += 1;
        let ttl = self.ttl();
        self.extend(c, i, ttl);
    }

    fn release_one(&mut self, c: usize, i: usize) {
        let hold = &mut self.clients[c].holds[i];
        let one = Lock::on(hold.lock.first());
        trace!(self, "c{c} gives up {one:?} of t{}", hold.token);
        hold.lock.keys &= !one.keys;
        self.oracle.tokens[hold.token].parts_released_by[c] |= one.keys;
        let (lease, token) = (hold.lease, hold.own_token);
        let (now, node_timeout) = (self.clients[c].time(self.now), self.plan.node_timeout);
        let resource = one.names();
        let own =
            Ownership { kind: one.kind, resource: &resource, token, node_timeout, min_hold: None };
        self.clients[c].engine.release_one(now, lease, own);
        self.tally.parts += 1;
        self.carry(c);
    }
}

// Fault-free scenarios in which every waiter must eventually get its lock.
impl World {
    pub(super) fn check_company(&mut self) {
        let is_near = self.plan.latency <= self.plan.ttls_ms[0] * MS / 100;
        if self.plan.clients < 2 || self.plan.crowded || !is_near {
            return;
        }
        match self.rng.below(4) {
            0 | 1 if self.plan.only_permits && self.plan.nodes == 5 => {
                self.permits_on_moving_quorums()
            }
            0 | 1 if self.plan.only_permits && self.plan.nodes == 3 => {
                self.permits_on_different_quorums()
            }
            // Only the wait queue protects a waiter from a stream of newcomers.
            0 if self.plan.queues(1) => self.writer_among_readers(),
            3 if self.plan.queues(1) => self.permit_among_others(),
            0 | 1 => self.sets_that_overlap(),
            _ => self.permit_that_comes_free(),
        }
        for c in 0..self.plan.clients {
            self.let_go(c);
        }
        self.until_quiet();
    }

    /// Requests a lock for client `c`, with a deadline of ten TTLs if `waits` is set.
    fn want(&mut self, c: usize, lock: Lock, waits: bool) {
        let ttl = self.longest_ttl();
        let deadline = waits.then(|| self.clients[c].time(self.now).after(ttl.duration() * 10));
        self.clients[c].last = None;
        self.ask(c, lock, ttl, deadline, Duration::ZERO, Supervision::Engine { keep_alive: None });
    }

    /// Draws a hold time, which may be shorter or longer than a waiter's retry delay.
    fn some_time(&mut self) -> u64 {
        self.longest_ttl().millis() * MS / self.rng.pick(&[64, 8, 3])
    }

    fn is_told(&self, c: usize) -> bool {
        self.clients[c].last.is_some()
    }

    fn has(&self, c: usize) -> bool {
        matches!(self.clients[c].last, Some(Ok(())))
    }

    /// Checks that a writer gets the lock although overlapping readers keep arriving.
    fn writer_among_readers(&mut self) {
        let reading = Lock { kind: LockKind::Shared, keys: 1 };
        self.want(0, reading, true);
        if !self.until("reader", |world| world.is_told(0)) || !self.has(0) {
            return;
        }
        self.want(1, Lock::on(0), true);
        let time = self.some_time();
        let mut ends = vec![self.now + time];
        while !self.is_told(1) {
            self.want(0, reading, false);
            if !self.until("reader", |world| world.is_told(0)) {
                return;
            }
            ends.extend(self.has(0).then_some(self.now + time));
            self.pass(self.longest_ttl().millis() * MS / 64);
            while let Some(i) = ends.iter().position(|end| *end <= self.now) {
                ends.swap_remove(i);
                self.release(0, i, false);
            }
        }
        if !self.has(1) {
            self.violated(Check::Progress, "c1 is never let in by those who read".into());
        }
    }

    /// Checks that clients with overlapping resource sets all get their locks.
    fn sets_that_overlap(&mut self) {
        let sets = [0b011, 0b110, 0b101, 0b111];
        for (c, keys) in sets.into_iter().enumerate().take(self.plan.clients) {
            self.want(c, Lock { kind: LockKind::MultiResource, keys }, true);
        }
        let clients = 0..self.plan.clients;
        while let Some(c) =
            clients.clone().find(|c| !self.is_told(*c) || !self.clients[*c].holds.is_empty())
        {
            let is_one_told =
                |world: &Self| clients.clone().any(|c| !world.clients[c].holds.is_empty());
            if !self.until("set", |world| is_one_told(world) || world.is_told(c)) {
                return;
            }
            self.pass(self.plan.latency * 4);
            for c in
                clients.clone().filter(|c| !self.clients[*c].holds.is_empty()).collect::<Vec<_>>()
            {
                self.release(c, 0, false);
            }
        }
        if let Some(c) = clients.clone().find(|c| !self.has(*c)) {
            self.violated(Check::Progress, format!("c{c} never gets its set"));
        }
    }

    /// Makes client 0 take all permits and client 1 wait. Returns `true` if that succeeded.
    fn all_permits_taken(&mut self) -> bool {
        let permit = Lock { kind: LockKind::Permit, keys: 1 };
        for _ in 0..self.plan.permits {
            self.want(0, permit, true);
            if !self.until("permit", |world| world.is_told(0)) || !self.has(0) {
                return false;
            }
        }
        self.want(1, permit, true);
        self.until_quiet() && !self.is_told(1)
    }

    /// Delays links so that two holders reach further nodes late, and extend while their entries
    /// expire on one of their first nodes. A third client reaches that node last.
    fn permits_on_moving_quorums(&mut self) {
        let (permit, long) = (Lock { kind: LockKind::Permit, keys: 1 }, self.longest_ttl());
        let short = Ttl::parse(long.duration() / 4, self.plan.drift).unwrap();
        let (start, ttl) = (self.now, short.millis() * MS);
        for (c, n) in [(0, 3), (0, 4), (1, 3), (1, 4)] {
            self.blocked[c][n][0] = start + self.rng.pick(&[ttl / 2, 2 * ttl]);
        }
        self.blocked[2][2][0] = start + ttl + self.rng.below(ttl);
        for (c, ttl) in [short, short, long].into_iter().enumerate() {
            let spec = self.spec(permit, b"a", ttl, Supervision::Holder);
            self.submit(c, permit, Spec { node_timeout: long.duration(), ..spec });
            self.pass(6 * self.plan.latency);
        }
        self.pass((start + ttl * 5 / 8).saturating_sub(self.now));
        for c in 0..2 {
            self.blocked[c][2][0] = start + 2 * ttl;
            // A second extension can count a node that the first has found the entry on.
            for _ in 0..2 * self.clients[c].holds.len() {
                self.extend(c, 0, long);
            }
        }
        self.pass(2 * ttl);
    }

    /// Gives both permits to holders that each miss another node. Those two nodes then have room for
    /// a waiter, and form a quorum.
    fn permits_on_different_quorums(&mut self) {
        let (permit, ttl) = (Lock { kind: LockKind::Permit, keys: 1 }, self.longest_ttl().millis());
        for c in 0..2 {
            self.blocked[c][c][0] = self.now + ttl * MS / 2;
        }
        for c in 0..3 {
            self.want(c, permit, true);
            self.pass(8 * self.plan.latency);
        }
        self.pass(ttl * MS / 2);
        self.until("permit", |world| (0..3).all(|c| world.is_told(c)));
    }

    fn permit_that_comes_free(&mut self) {
        if !self.all_permits_taken() {
            return;
        }
        self.release(0, 0, false);
        self.pass(self.longest_ttl().millis() * MS / 4);
        if !self.has(1) {
            self.violated(Check::Progress, "c1 waits for a permit that is free".into());
        }
    }

    /// Checks that a waiter gets a permit although the holder tries to retake each one that it
    /// releases.
    fn permit_among_others(&mut self) {
        if !self.all_permits_taken() {
            return;
        }
        let time = self.some_time();
        while !self.is_told(1) {
            self.release(0, 0, false);
            self.want(0, Lock { kind: LockKind::Permit, keys: 1 }, false);
            if !self.until("permit", |world| world.is_told(0)) {
                return;
            }
            self.pass(time);
            if self.clients[0].holds.is_empty() {
                self.pass(self.longest_ttl().millis() * MS / 4);
                break;
            }
        }
        if !self.has(1) {
            self.violated(Check::Progress, "c1 never gets a permit".into());
        }
    }
}
