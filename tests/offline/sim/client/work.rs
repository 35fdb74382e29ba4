//! The work that a caller does under its lock, which needs time to stop.
//!
//! Some callers can see their work, and prolong the lock's defence while it runs. Others cancel it,
//! or write a minimum hold.

use std::time::Duration;

use quorlock::internal::{ids::LeaseId, time::Time, ttl::Ttl};

use super::Hold;
use crate::sim::{
    clock::{At, MS},
    schedule::Mode,
    world::{Event, World, trace},
};

/// What a caller knows about the end of one hold.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// Whether the engine extends the lock, with or without a time limit.
    pub has_keep_alive: bool,
    /// Whether the caller prolongs the defence once it is told to stop.
    pub is_attended: bool,
    /// The shortest and the longest TTL that the caller has requested.
    pub shortest_ttl: Ttl,
    pub longest_ttl: Ttl,
    /// A time that is not after the start of the hold, on the client's clock.
    pub started_by: Time,
    /// The latest stop terms that the engine has stated.
    pub notice_time: Duration,
    pub limit: Time,
    pub notice: Notice,
    pub knows_closing: bool,
    pub knows_force: bool,
    /// The time of the next call that prolongs the defence.
    prolong_at: Option<At>,
    /// The time beyond which no call so far can have prolonged it.
    pub defended_until: At,
    /// The number of results of requested extensions until the minimum hold is written, or 0.
    results_to_min_hold: u32,
    /// The time until which a quorum has confirmed that it keeps the keys without a release.
    pub min_hold_end: At,
}

/// Whether a caller has been told that its current validity is about to end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Notice {
    Awaited,
    /// The caller was told when its validity ended at this time.
    Given(Time),
    /// The caller was told, and has shortened its lock since. It cannot tell whether a later
    /// success has renewed the validity.
    Possible,
}

impl Work {
    /// Starts the work under a lock with `ttl` that is valid `until` that time.
    pub fn new(until: Time, ttl: Ttl, has_keep_alive: bool, can_be_seen: bool) -> Self {
        Self {
            has_keep_alive,
            is_attended: has_keep_alive && can_be_seen,
            shortest_ttl: ttl,
            longest_ttl: ttl,
            started_by: until.before(ttl.duration()),
            notice_time: Duration::ZERO,
            limit: Time::default(),
            notice: Notice::Awaited,
            knows_closing: false,
            knows_force: false,
            prolong_at: None,
            defended_until: 0,
            results_to_min_hold: 0,
            min_hold_end: 0,
        }
    }

    pub fn record_ttl(&mut self, ttl: Ttl) {
        self.shortest_ttl = self.shortest_ttl.min(ttl);
        self.longest_ttl = self.longest_ttl.max(ttl);
    }
}

impl World {
    /// Records the end of an extension of hold `i`, with the new validity if it has succeeded.
    pub(super) fn work_extended(
        &mut self,
        c: usize,
        i: usize,
        is_requested: bool,
        until: Option<Time>,
    ) {
        let min_hold_end = self.min_hold_end(c, i);
        let hold = &mut self.clients[c].holds[i];
        let work = &mut hold.work;
        work.notice = match (work.notice, until) {
            (Notice::Given(old), Some(new)) if new < old => Notice::Possible,
            (Notice::Given(old), Some(new)) if new > old => Notice::Awaited,
            (Notice::Possible, Some(new)) if new > hold.until => Notice::Awaited,
            (notice, _) => notice,
        };
        let is_written = is_requested && work.results_to_min_hold == 1 && until.is_some();
        work.results_to_min_hold = work.results_to_min_hold.saturating_sub(u32::from(is_requested));
        if is_written {
            work.min_hold_end = min_hold_end;
            self.tally.written_holds += 1;
            self.check_support(self.clients[c].holds[i].token);
        }
    }

    /// Plans to prolong the defence of `lease`, whose caller has just been told to stop.
    pub fn attend(&mut self, c: usize, lease: LeaseId) {
        if let Some(i) = self.clients[c].position_of(lease) {
            self.plan_prolonging(c, i, self.now);
        }
    }

    fn plan_prolonging(&mut self, c: usize, i: usize, at: At) {
        let work = &mut self.clients[c].holds[i].work;
        if work.is_attended {
            work.prolong_at = Some(at);
            self.push(at, Event::Prolong(c));
        }
    }

    /// Prolongs each defence of client `c` that is due.
    pub fn prolong_defences(&mut self, c: usize) {
        if self.clients[c].sleeps(self.now) {
            return self.push(self.clients[c].asleep_until, Event::Prolong(c));
        }
        let now = self.clients[c].time(self.now);
        // The entry of a group can have another reader's TTL.
        let latest = now.after(self.longest_ttl().duration());
        for i in 0..self.clients[c].holds.len() {
            let client = &mut self.clients[c];
            let Hold { lease, token, work, .. } = &mut client.holds[i];
            if work.prolong_at.take_if(|at| *at <= self.now).is_none() || !work.is_attended {
                continue;
            }
            let Some(next) = client.engine.prolong_defence(now, *lease, work.limit) else {
                continue;
            };
            work.defended_until = client.clock.at(latest.min(work.limit).as_nanos());
            let at = client.clock.at(next.as_nanos());
            trace!(self, "c{c} prolongs the defence of t{token}");
            self.tally.prolonged += 1;
            self.plan_prolonging(c, i, at);
        }
        self.carry(c);
    }

    /// Cancels the work of `hold`, which is being released. Returns when that work has stopped.
    pub(super) fn cancel_work(&mut self, c: usize, hold: Hold) -> Time {
        let stop_time = hold.work.shortest_ttl.duration() / 4;
        self.tally.stopping_releases += 1;
        // A release by token ends the lock at once.
        if self.keeps_all_keys() && !self.plan.keeps_tokens && hold.is_believed(self.now) {
            let end = self.now + without_drift(stop_time.as_nanos() as u64);
            self.oracle.stopping.push((hold.token, hold.lock, end.min(hold.end)));
        }
        self.clients[c].time(self.now).after(stop_time)
    }

    /// Occasionally writes the minimum hold with which a lock of client `c` will be released.
    pub(super) fn write_some_min_hold(&mut self, c: usize) {
        let is_new = |hold: &Hold| {
            let work = hold.work;
            hold.token % 4 == 3 && work.results_to_min_hold == 0 && work.min_hold_end == 0
        };
        if let Some(i) = self.clients[c].holds.iter().position(is_new)
            && self.plan.mode != Mode::MixedTtls
            && self.rng.permille(700)
        {
            self.write_min_hold(c, i, Some(self.longest_ttl()));
        }
    }

    /// Sets the minimum hold of hold `i` to the longest TTL, or cancels it.
    pub(super) fn write_min_hold(&mut self, c: usize, i: usize, min_hold: Option<Ttl>) {
        let now = self.clients[c].time(self.now);
        let Hold { lease, token, watched, extending, .. } = self.clients[c].holds[i];
        trace!(self, "c{c} writes the minimum hold {min_hold:?} of t{token}");
        let is_checked = self.keeps_all_keys();
        let is_sent = self.clients[c].engine.write_min_hold(now, lease, min_hold);
        let hold = &mut self.clients[c].holds[i];
        hold.extending += u32::from(is_sent);
        hold.work.min_hold_end = 0;
        hold.work.results_to_min_hold =
            if is_sent && is_checked && min_hold.is_some() { extending + 1 } else { 0 };
        if is_sent && !watched {
            self.oracle.extension_begins(token);
        }
        self.carry(c);
    }

    /// Returns a true time that is not after the end of a minimum hold of the longest TTL.
    pub(super) fn min_hold_end(&self, c: usize, i: usize) -> At {
        let client = &self.clients[c];
        let length = Duration::from_nanos(without_drift(self.plan.ttls_ms[2] * MS));
        client.clock.at(client.holds[i].work.started_by.after(length).as_nanos())
    }

    /// Returns `true` if no node of this schedule loses a key before its expiry.
    fn keeps_all_keys(&self) -> bool {
        matches!(self.plan.mode, Mode::Sound | Mode::Fenced)
    }
}

/// Returns a true time that is over before any clock has measured `time`.
pub(super) fn without_drift(time: u64) -> u64 {
    time * 98 / 100
}
