//! Checks that rivals get a kept-alive lock once its work has stopped, and no sooner, however the
//! hold ends.
//!
//! Client 0 holds the lock on healthy nodes, and the others are its rivals.

use std::time::Duration;

use quorlock::internal::{keep_alive::KeepAliveParams, kind::LockKind, ttl::Ttl};

use super::{Hold, Lock, Notice, work::without_drift};
use crate::sim::{
    clock::{At, MS},
    oracle::{Check, Violation},
    schedule::Mode,
    world::{COMPANY, World, trace},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ending {
    /// The work is cancelled, either on a valid lock or because of its loss.
    Cancelled { is_lost: bool },
    /// The locker closes beside work that takes longer than a TTL.
    Closed,
    /// The holder cannot reach the nodes until its lock has expired, and its work goes on.
    CutOff,
    /// The keys are deleted, and the work goes on. It may reach the lock's maximum hold time.
    Deleted { is_limited: bool },
    /// The process exits after it has written a minimum hold, and possibly cancelled that.
    Exited { keeps_hold: bool },
    /// An operator releases the lock by force, and the work never ends.
    Forced,
}

const ENDINGS: [Ending; 9] = [
    Ending::Cancelled { is_lost: false },
    Ending::Cancelled { is_lost: true },
    Ending::Closed,
    Ending::CutOff,
    Ending::Deleted { is_limited: false },
    Ending::Deleted { is_limited: true },
    Ending::Exited { keeps_hold: false },
    Ending::Exited { keeps_hold: true },
    Ending::Forced,
];

/// Runs every ending in several worlds without earlier faults.
pub fn run() -> Result<(), Violation> {
    let world = |seed| World::new(Mode::Sound, seed, false);
    // This many worlds include every kind of lock, and readers that share an entry.
    for seed in (COMPANY..).filter(|seed| world(*seed).promises_endings()).take(16) {
        for ending in ENDINGS {
            let mut world = world(seed);
            world.calm = true;
            world.start_engines();
            world.check_ending(ending);
            if let Some(Violation { check, what }) = world.oracle.violation {
                return Err(Violation { check, what: format!("{what} ({ending:?}, seed {seed})") });
            }
        }
    }
    Ok(())
}

impl World {
    /// Often checks one ending, after all faults have healed.
    pub(super) fn check_some_ending(&mut self) {
        if self.promises_endings() && self.rng.coin() {
            let ending = self.rng.pick(&ENDINGS);
            self.check_ending(ending);
        }
    }

    fn promises_endings(&self) -> bool {
        self.promises_defence() && self.plan.clients > 1
    }

    fn check_ending(&mut self, ending: Ending) {
        trace!(self, "a hold ends: {ending:?}");
        if !self.hold_for_ending(ending) {
            return;
        }
        let lock = self.clients[0].holds[0].lock;
        match ending {
            Ending::Cancelled { is_lost } => self.end_by_cancelling(lock, is_lost),
            Ending::Closed => self.end_by_closing(lock),
            Ending::CutOff => self.end_by_partition(lock),
            Ending::Deleted { is_limited } => self.end_by_deletion(lock, is_limited),
            Ending::Exited { keeps_hold } => self.end_by_exit(lock, keeps_hold),
            Ending::Forced => self.end_by_force(lock),
        }
        self.expect_rival("has stopped its work");
        self.cancel_all();
        (0..self.plan.clients).for_each(|c| self.let_go(c));
        self.until_quiet();
        self.pass(self.plan.longest_life());
    }

    /// Gives client 0 its guards. Returns `true` if that succeeded.
    fn hold_for_ending(&mut self, ending: Ending) -> bool {
        // No key may outlast the longest TTL, so a minimum hold needs a lock with a shorter one.
        let ttl = match ending {
            Ending::Exited { .. } => Ttl::round_up(Duration::from_millis(self.plan.ttls_ms[0])),
            _ => self.longest_ttl(),
        };
        let max_hold = (ending == Ending::Deleted { is_limited: true }).then(|| ttl.duration() * 3);
        let keep_alive = KeepAliveParams { max_hold, ..self.plan.keep_alive(ttl) };
        if !self.hold_for_defence(ttl, Some(keep_alive)) {
            return false;
        }
        // The first reader has an entry of its own, which would stand in for that of the group.
        if self.clients[0].holds.len() > 1 && self.clients[0].holds[0].lock.kind == LockKind::Shared
        {
            self.release(0, 0, false);
        }
        self.clients[0].holds.iter_mut().for_each(|hold| hold.work.is_attended = true);
        true
    }

    fn end_by_cancelling(&mut self, lock: Lock, is_lost: bool) {
        self.work_calmly();
        if is_lost {
            self.delete_everywhere(lock);
        }
        self.start_rivals(lock);
        while !self.clients[0].holds.is_empty() {
            let reported = self.rng.coin();
            self.release_stopping(0, 0, reported, true);
        }
        self.exclude_rivals(self.now + without_drift(self.ttl_nanos() / 4), Check::Defence);
        self.expect_no_keys(self.ttl_nanos() / 20, Check::Defence);
    }

    fn end_by_closing(&mut self, lock: Lock) {
        self.work_calmly();
        self.start_rivals(lock);
        let notices = self.tally.notices;
        self.close_locker(0);
        self.exclude_rivals(self.now + 2 * self.ttl_nanos(), Check::Defence);
        if self.tally.notices > notices || self.any_guard(|hold| hold.lost) {
            self.violated(Check::Notice, "c0 stops extending its lock when it closes".into());
        }
        self.finish_work();
    }

    fn end_by_partition(&mut self, lock: Lock) {
        self.work_calmly();
        let outage = self.plan.longest_life();
        self.blocked[0].fill([self.now + outage; 2]);
        self.pass(outage);
        if self.any_guard(|hold| !hold.lost || hold.work.notice == Notice::Awaited) {
            self.violated(Check::Notice, "c0 is cut off, and not told to stop".into());
        }
        for token in &mut self.oracle.tokens {
            token.deleted |= token.client == 0;
        }
        self.until_quiet();
        self.pass(self.ttl_nanos() / 3 + self.reaction_time());
        self.start_rivals(lock);
        self.exclude_rivals(self.now + 2 * self.ttl_nanos(), Check::Defence);
        self.finish_work();
    }

    fn end_by_deletion(&mut self, lock: Lock, is_limited: bool) {
        self.work_calmly();
        self.delete_everywhere(lock);
        self.start_rivals(lock);
        let ttl = self.ttl_nanos();
        if !is_limited {
            self.exclude_rivals(self.now + 2 * ttl, Check::Defence);
            return self.finish_work();
        }
        let client = &self.clients[0];
        let limits = client.holds.iter().map(|hold| client.clock.at(hold.work.limit.as_nanos()));
        let first = limits.clone().min().expect("client 0 has a guard");
        let last = limits.max().expect("client 0 has a guard");
        self.exclude_rivals(first - ttl / 20, Check::Defence);
        self.expect_no_keys(last + ttl / 20 - self.now, Check::Defence);
    }

    fn end_by_exit(&mut self, lock: Lock, keeps_hold: bool) {
        let guards = 0..self.clients[0].holds.len();
        let end = self.min_hold_end(0, 0);
        guards.clone().for_each(|i| self.write_min_hold(0, i, Some(self.longest_ttl())));
        let working = self.rng.below(self.ttl_nanos() / 4);
        self.pass(self.reaction_time() + working);
        if !keeps_hold {
            guards.for_each(|i| self.write_min_hold(0, i, None));
            self.pass(self.reaction_time());
        }
        self.client_crashes(0);
        self.start_rivals(lock);
        if keeps_hold {
            self.exclude_rivals(end, Check::Support);
        }
        let lifetime = self.ttl_nanos() / 2 + self.ttl_nanos() / 50;
        self.expect_no_keys(lifetime, Check::Leftover);
    }

    /// Records the force through client 1, and then deletes the keys as its release would.
    fn end_by_force(&mut self, lock: Lock) {
        self.work_calmly();
        let now = self.clients[1].time(self.now);
        let resource = Lock::on(lock.first()).names();
        for hold in self.clients[0].holds.clone() {
            let engine = &mut self.clients[1].engine;
            engine.record_forced_release(now, &resource, &hold.own_token, Duration::from_mins(2));
            self.oracle.tokens[hold.token].is_forced = true;
        }
        self.carry(1);
        self.until_quiet();
        let stopped_by = self.now + without_drift(self.ttl_nanos() / 4);
        self.delete_everywhere(lock);
        self.start_rivals(lock);
        self.exclude_rivals(stopped_by, Check::Force);
        if self.any_guard(|hold| !hold.work.knows_force) {
            self.violated(Check::Force, "c0 is not told that its release was forced".into());
        }
        // The guard is dropped before, during or after the engine's own release.
        let last = self.now + self.ttl_nanos() / 50 + self.reaction_time();
        match self.rng.below(3) {
            0 => {}
            1 => {
                while self.clients[0].engine.leases().releasing() == 0 && self.now < last {
                    self.pass(self.plan.latency / 2);
                }
            }
            _ => self.expect_no_keys(last - self.now, Check::Force),
        }
        self.finish_work();
    }

    /// Holds the lock beyond its first extension, and checks that nothing disturbs it.
    fn work_calmly(&mut self) {
        let before = self.tally.clone();
        let working = self.ttl_nanos() / 3 + self.rng.below(self.ttl_nanos() / 3);
        self.pass(working + self.reaction_time());
        if self.tally.notices > before.notices {
            self.violated(Check::Notice, "a healthy lock is said to be expiring".into());
        } else if self.tally.force_reads > before.force_reads {
            self.violated(Check::Force, "a calm hold looks for a forced release".into());
        }
    }

    /// Releases the guards of client 0, and checks that each release has a result and no key stays.
    fn finish_work(&mut self) {
        while !self.clients[0].holds.is_empty() {
            self.release(0, 0, true);
        }
        self.expect_no_keys(self.ttl_nanos() / 20, Check::Defence);
        self.until("release", |world| world.clients[0].releasing.is_empty());
    }

    fn delete_everywhere(&mut self, lock: Lock) {
        self.delete_under_guard(lock, (1 << self.plan.nodes) - 1);
    }

    /// Lets the time pass `until`, and checks that no rival has got the lock by then.
    fn exclude_rivals(&mut self, until: At, check: Check) {
        self.pass(until.saturating_sub(self.now));
        if self.clients[1..].iter().any(|client| !client.holds.is_empty()) {
            self.violated(check, "a rival gets the lock before c0 has stopped".into());
        }
    }

    /// Checks that no node has a key of client 0 after `time` and a few round trips.
    fn expect_no_keys(&mut self, time: u64, check: Check) {
        self.pass(time + 8 * self.plan.latency);
        for n in 0..self.plan.nodes {
            if (0..self.plan.resources).any(|key| self.holder_count(n, key) > 0) {
                self.violated(check, format!("n{n} has a key of c0 for too long"));
            }
        }
    }

    fn any_guard(&self, is_so: impl Fn(&Hold) -> bool) -> bool {
        self.clients[0].holds.iter().any(is_so)
    }

    fn ttl_nanos(&self) -> u64 {
        self.plan.ttls_ms[2] * MS
    }
}

#[test]
fn work_has_time_to_stop_however_its_hold_ends() {
    run().unwrap_or_else(|violation| panic!("{violation}"));
}
