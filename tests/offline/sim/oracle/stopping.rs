//! Checks that work is told to stop in time, never without a cause, and is left to stop alone.

use std::time::Duration;

use quorlock::internal::ids::LeaseId;

use super::Check;
use crate::sim::{
    client::{Hold, Notice},
    world::World,
};

impl World {
    /// Reads the stop terms of hold `i`, and checks that they follow from a TTL of its caller. No
    /// schedule has a TTL whose quarter exceeds five seconds.
    pub fn read_stop_terms(&mut self, c: usize, i: usize) {
        let client = &mut self.clients[c];
        let hold = &mut client.holds[i];
        let terms = client.engine.stop_terms(hold.lease);
        if terms.stop_time.is_zero() {
            return; // The lock has ended, as a later event will report.
        }
        let work = &mut hold.work;
        (work.notice_time, work.limit) = (terms.notice, terms.kept_until);
        let expected = match work.has_keep_alive {
            true => {
                work.shortest_ttl.validity(self.plan.drift) / 4..=work.longest_ttl.duration() / 4
            }
            false => Duration::ZERO..=Duration::ZERO,
        };
        if !expected.contains(&terms.notice) {
            let what = format!("t{} gets a notice of {:?}", hold.token, terms.notice);
            self.violated(Check::Notice, what);
        }
    }

    /// Checks that hold `i`, which its caller has just shortened, is not told to stop at once.
    pub fn check_shortened_notice(&mut self, c: usize, i: usize) {
        self.read_stop_terms(c, i);
        let client = &self.clients[c];
        let Hold { lease, token: t, until, work, .. } = client.holds[i];
        let now = client.time(self.now);
        if now < client.engine.valid_until(lease) && until <= now.after(work.notice_time) {
            self.violated(Check::Notice, format!("t{t} is told to stop because it was shortened"));
        }
    }

    pub fn told_expiring(&mut self, c: usize, lease: LeaseId) {
        let Some(i) = self.clients[c].position_of(lease) else {
            return;
        };
        let now = self.clients[c].time(self.now);
        let Hold { token: t, until, lost, work, .. } = &mut self.clients[c].holds[i];
        let is_due = work.has_keep_alive && !*lost && now.after(work.notice_time) >= *until;
        let is_repeat = matches!(work.notice, Notice::Given(_));
        work.notice = Notice::Given(*until);
        self.tally.notices += 1;
        if !is_due || is_repeat {
            let what = format!("t{t} is said to be expiring, due: {is_due}, again: {is_repeat}");
            self.violated(Check::Notice, what);
        }
        self.attend(c, lease);
    }

    /// Checks that the engine of client `c` will wake in time for each notice that is awaited.
    pub(super) fn check_notices(&mut self, c: usize) {
        let client = &self.clients[c];
        let now = client.time(self.now);
        let wakes = client.engine.poll_timeout();
        let is_late = |hold: &&Hold| {
            let due = hold.until.before(hold.work.notice_time).max(now);
            let is_awaited = hold.work.has_keep_alive && hold.work.notice == Notice::Awaited;
            is_awaited && !hold.lost && wakes.is_none_or(|at| at > due)
        };
        if let Some(hold) = client.holds.iter().find(is_late) {
            self.violated(Check::Notice, format!("c{c} is not told that t{} expires", hold.token));
        }
    }

    pub fn told_closing(&mut self, c: usize, lease: LeaseId) {
        if let Some(i) = self.clients[c].position_of(lease) {
            self.clients[c].holds[i].work.knows_closing = true;
        }
    }

    /// Checks that client `c`, which has just begun to close, has reported each valid guard.
    pub fn check_closing(&mut self, c: usize) {
        let is_unaware = |hold: &&Hold| {
            let is_held = !self.clients[c].engine.stop_terms(hold.lease).stop_time.is_zero();
            is_held && hold.is_believed(self.now) && !hold.work.knows_closing
        };
        if let Some(hold) = self.clients[c].holds.iter().find(is_unaware) {
            self.violated(
                Check::Notice,
                format!("c{c} closes without waiting for t{}", hold.token),
            );
        }
    }

    pub fn told_forced(&mut self, c: usize, lease: LeaseId) {
        let Some(i) = self.clients[c].position_of(lease) else {
            return;
        };
        let hold = &mut self.clients[c].holds[i];
        let t = hold.token;
        let is_news = hold.lost && !hold.work.knows_force;
        hold.work.knows_force = true;
        self.tally.forced += 1;
        if !is_news || !self.oracle.tokens[t].is_forced {
            self.violated(Check::Force, format!("t{t} is said to be forced without a cause"));
        }
    }

    /// Returns `true` if client `c` may be prolonging the defence of token `t`, which can be the
    /// entry that a reader shares.
    pub(super) fn is_prolonged(&self, c: usize, t: usize) -> bool {
        let mut holds = self.clients[c].holds.iter();
        holds.any(|hold| {
            self.now < hold.work.defended_until && self.entries_of(hold.token).any(|it| it == t)
        })
    }

    /// Checks that `hold` conflicts with no lock whose cancelled work still runs.
    pub(super) fn check_cancelled_work(&mut self, hold: Hold) {
        self.oracle.stopping.retain(|(.., end)| self.now < *end);
        let mut stopping = self.oracle.stopping.iter();
        let conflict = stopping
            .find(|(_, lock, _)| lock.keys & hold.lock.keys != 0 && !lock.is_had_with(hold.lock));
        if let Some((t, ..)) = conflict {
            let what = format!("t{} is held while the cancelled work of t{t} runs", hold.token);
            self.violated(Check::Defence, what);
        }
    }
}
