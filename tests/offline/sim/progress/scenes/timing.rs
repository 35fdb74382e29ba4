//! Draws the scenes that test a wait against the clock.
//!
//! In each, one caller waits for the first key. The scenes vary the faults, the lag of the replies,
//! the other traffic of that caller's locker, and the way in which the lock becomes free.

use quorlock::internal::kind::LockKind::Exclusive;

use super::{Stage, once};
use crate::sim::progress::plan::{Fault, Habit, KEYS_MAX, Lock, MS, Patience, SECOND};

impl Stage<'_> {
    pub(super) fn hiccup(&mut self) {
        let p = self.timed_process();
        let length = self.random.between(200 * MS, 3500 * MS);
        // A holder must keep its lock through the fault, and extends it after a third of the TTL.
        if length > self.plan.ttl / 3 {
            self.plan.ttl = self.random.pick(&[30, 120]) * SECOND;
        }
        let start = match self.random.permille(600) {
            // The first attempt meets the fault, and so does the connect of a new locker.
            true => WAIT_START - self.random.below(100 * MS),
            false => WAIT_START + self.random.below(SECOND),
        };
        self.disturb(start, start + length);
        // The deadline may also fall into the fault.
        let deadline = start + length / 2 + self.random.between(200 * MS, 2 * length + SECOND);
        if self.random.permille(300) {
            self.lag();
        }
        match self.random.below(4) {
            0 => {}
            1 => self.retry_loop(p, deadline),
            // An earlier lock has connected the locker, which reconnects in a long stall.
            _ => self.add(once(p, Lock::on(Exclusive, KEYS_MAX - 1))),
        }
        self.timed_wait(p, deadline);
    }

    pub(super) fn standby(&mut self) {
        let p = self.timed_process();
        let deadline = WAIT_START + self.random.between(SECOND, 4 * SECOND);
        if self.random.permille(900) {
            self.lag();
        }
        self.retry_loop(p, deadline);
        self.timed_wait(p, deadline);
    }

    /// Adds the process of the waiter, near enough to the nodes that a lag matters.
    fn timed_process(&mut self) -> usize {
        self.reach = self.reach.min(REACH_MAX);
        // With the clock from its handshake, a new connection joins before a second round trip.
        self.plan.answers_time = self.random.permille(800);
        let p = self.process();
        self.plan.processes[p].is_eager = self.random.permille(750);
        // By default, the node timeout follows the measured round trips, which a fault inflates.
        self.plan.processes[p].is_adaptive = self.random.permille(800);
        p
    }

    /// Stalls one node or all from `start` to `end`, or slows their links.
    fn disturb(&mut self, start: u64, end: u64) {
        let nodes = self.plan.nodes.len();
        let count = self.random.pick(&[1, nodes, nodes]);
        let is_stall = self.random.coin();
        let delay = self.random.between(20 * MS, 300 * MS);
        for node in nodes - count..nodes {
            let fault = if is_stall { Fault::Stall(node) } else { Fault::SlowLink { node, delay } };
            self.plan.faults.extend([(start, fault), (end, Fault::Recover(node))]);
        }
    }

    /// Makes all replies late for good, usually by a few milliseconds.
    fn lag(&mut self) {
        let slight = self.random.between(MS, 5 * MS);
        // A round trip must stay within the node timeout of 50 ms.
        let severe = self.random.between(13 * MS, 18 * MS);
        let fault = match self.random.below(6) {
            0 => Fault::Lag { delay: severe, jitter: 0 },
            1 | 2 => Fault::Lag { delay: 0, jitter: slight },
            _ => Fault::Lag { delay: slight, jitter: 0 },
        };
        // A locker that has connected by then has measured the shorter route.
        let start = self.random.between(100 * MS, WAIT_START);
        self.plan.faults.push((start, fault));
    }

    /// Makes process `p` time out on stuck locks, which nobody else wants, until about `end`.
    fn retry_loop(&mut self, p: usize, end: u64) {
        let holder = self.process_at(MS / 10);
        let timeout = self.random.pick(&[50, 100, 200, 200, 500]) * MS;
        let pause = self.random.pick(&[0, 0, 20, 200]) * MS;
        let rounds = Some((end / (timeout + pause)) as u32 + 1);
        for k in KEYS_MAX - self.random.pick(&[1, 1, 3])..KEYS_MAX {
            let lock = Lock::on(Exclusive, k);
            self.add(Habit { hold: end + SECOND, ..once(holder, lock) });
            let start = self.random.between(20 * MS, 80 * MS);
            let patience = Patience::Once { timeout };
            self.add(Habit { patience, start, pause, rounds, ..once(p, lock) });
        }
    }

    /// Makes process `p` wait for the first key, which others hold or pass around. Its request
    /// either times out at about `deadline`, or has no timeout.
    fn timed_wait(&mut self, p: usize, deadline: u64) {
        let timeout = deadline - WAIT_START;
        let patience = match self.random.permille(750) {
            true => Patience::Once { timeout },
            false => Patience::Patient,
        };
        let lock = if self.random.coin() { self.lock(1) } else { Lock::on(Exclusive, 0) };
        let waiter = Habit { patience, start: WAIT_START, ..once(p, lock) };
        if self.random.permille(400) {
            self.pass_around(deadline);
            self.add(Habit { pause: 100 * MS, rounds: Some(4), ..waiter });
            return;
        }
        // The release comes at any time of the wait, shortly before its end, or too late.
        let last_part = timeout - self.random.below(timeout / 4);
        let any_time = self.random.below(timeout);
        let release = WAIT_START + self.random.pick(&[any_time, last_part, timeout + 100 * MS]);
        self.blocker(release);
        if self.plan.ttl < timeout && self.random.coin() {
            self.plan.faults.push((WAIT_START / 2, Fault::Kill(self.plan.processes.len() - 1)));
        }
        if self.random.permille(300) {
            self.waiters(1, WAIT_START / 2..WAIT_START);
        }
        self.add(waiter);
    }

    /// Adds processes that take turns with the first key until about `end`.
    fn pass_around(&mut self, end: u64) {
        let count = self.random.between(2, 3);
        let hold = self.random.pick(&[50, 100, 200]) * MS;
        let rounds = Some((end / (count * hold)) as u32 + 1);
        for _ in 0..count {
            let p = self.process();
            self.add(Habit { hold, rounds, ..once(p, Lock::on(Exclusive, 0)) });
        }
    }
}

/// When the wait begins. By then the holders have their locks, and a retry loop has timed out.
const WAIT_START: u64 = 800 * MS;

/// The longest one-way delay in these scenes. The oracle's bounds grow with the round trip, and
/// would hide a delay of a few hundred milliseconds on a long route.
const REACH_MAX: u64 = 2 * MS;
