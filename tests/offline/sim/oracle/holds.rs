//! Checks on the locks that callers believe they hold: mutual exclusion and timely loss reports.

use quorlock::{
    LostReason,
    internal::{ids::LeaseId, kind::LockKind},
};

use super::Check;
use crate::sim::{client::Hold, world::World};

impl World {
    /// Checks exclusion and quorum support after a lock was granted or its validity increased.
    pub fn check_hold(&mut self, c: usize, i: usize) {
        let hold = self.clients[c].holds[i];
        if self.oracle.tokens[hold.token].deleted {
            return;
        }
        let mut permits = 1;
        for (other_c, client) in self.clients.iter().enumerate() {
            let others = client.holds.iter().enumerate().filter(|(other_i, other)| {
                (other_c, *other_i) != (c, i)
                    && other.lock.keys & hold.lock.keys != 0
                    && other.is_believed(self.now)
                    && !self.oracle.tokens[other.token].deleted
            });
            let others: Vec<_> = others.map(|(_, other)| other).collect();
            permits += others.iter().filter(|other| other.lock.kind == LockKind::Permit).count();
            let excluded = others.iter().find(|other| !other.lock.is_had_with(hold.lock));
            if let Some(other) = excluded {
                let what =
                    format!("c{c} holds t{} while c{other_c} holds t{}", hold.token, other.token);
                return self.violated(Check::Exclusion, what);
            }
        }
        if hold.lock.kind == LockKind::Permit && permits > self.plan.permits as usize {
            let what = format!("c{c} has t{}, which makes {permits} permits", hold.token);
            return self.violated(Check::Exclusion, what);
        }
        self.check_cancelled_work(hold);
        self.check_support(hold.token);
    }

    pub fn told_lost(&mut self, c: usize, lease: LeaseId, reason: LostReason) {
        let now = self.clients[c].time(self.now);
        let lost = self.clients[c].holds.iter().find(|hold| hold.lease == lease);
        let denied = lost.is_some_and(|hold| self.may_be_denied(hold.token));
        let Some(hold) = self.clients[c].holds.iter_mut().find(|hold| hold.lease == lease) else {
            return;
        };
        let due = match reason {
            LostReason::Expired => now >= hold.until,
            LostReason::Refused => denied,
            LostReason::Forced => self.oracle.tokens[hold.token].is_forced,
            LostReason::Closed => false,
            _ => true,
        };
        hold.lost = true;
        hold.work.knows_force = reason == LostReason::Forced;
        let t = hold.token;
        match reason {
            LostReason::Expired => self.tally.lost_expired += 1,
            LostReason::Forced => self.tally.forced += 1,
            _ => self.tally.lost_refused += 1,
        }
        if !due {
            self.violated(Check::Loss, format!("t{t} is said to be lost without a cause"));
        }
    }

    /// Returns `true` if the client has read from a quorum of nodes that they do not have token
    /// `t`.
    fn is_denied(&self, t: usize) -> bool {
        self.oracle.tokens[t].is_denied(self.quorum())
    }

    /// Returns `true` if token `t` is denied by a quorum that may include repaired nodes of which
    /// the oracle cannot tell whether they vote again.
    pub fn may_be_denied(&self, t: usize) -> bool {
        // The release of a reader's previous entry can reveal that a failover has lost it.
        let is_missing = |host: usize| {
            self.plan.mode.is_endpoint()
                && self.oracle.tokens[host].heard_absent.count_ones() >= self.quorum()
        };
        self.entries_of(t).any(|t| self.oracle.tokens[t].may_be_denied(self.quorum()))
            || self.entries_of(t).skip(1).any(is_missing)
    }

    /// Checks, after each engine call, that losses are reported and that no operation is overdue.
    pub fn check_client(&mut self, c: usize) {
        if self.clients[c].asleep_until != 0 {
            return; // The client is suspended or just resuming.
        }
        let now = self.clients[c].time(self.now.saturating_sub(2));
        let client = &self.clients[c];
        let wakes = client.engine.poll_timeout();
        for hold in client.holds.iter().filter(|hold| hold.watched && !hold.lost) {
            let in_time = hold.until > now && wakes.is_some_and(|at| at <= hold.until);
            if !in_time || self.has_lost_mark(hold.token) || self.is_denied(hold.token) {
                let what = format!("c{c} is not told that t{} is lost", hold.token);
                return self.violated(Check::Loss, what);
            }
        }
        let exactly = client.time(self.now);
        let relied_on = |hold: &Hold| client.engine.valid_until(hold.lease) > exactly;
        if client.holds.iter().any(|hold| relied_on(hold) && self.is_denied(hold.token)) {
            return self.violated(Check::Loss, format!("c{c} may rely on what it does not hold"));
        }
        self.check_notices(c);
        if self.is_overdue(c) {
            self.violated(Check::Progress, format!("c{c}: a request outlives its deadline"));
        }
    }
}
