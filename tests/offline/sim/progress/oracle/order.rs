//! Checks that later requests overtake a waiter a bounded number of times, whoever makes them.
//!
//! A waiter that is absent from the queues for a round trip can be passed by any number of brief,
//! nearby holds. The check therefore counts occasions: all grants within one absence are one.

use quorlock::internal::kind::LockKind;

use super::{CALL, Check, POLL, Streak, Wait};
use crate::sim::model::{command::Command, queue::Operation};
use crate::sim::progress::{
    caller::{Caller, Hold, State},
    plan::{Lock, Patience, SECOND},
    world::World,
};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overtakes {
    count: u64,
    /// The time of the latest occasion that was counted.
    counted_at: u64,
    /// The keys that have gone to later requests since then.
    keys: u32,
}

impl World {
    /// Checks the grant of `hold` to caller `c` against every waiter for its keys.
    pub(super) fn check_order(&mut self, c: usize, hold: &Hold) {
        // A local handoff keeps the token, and has a limit of its own.
        let first = Streak { handoffs: 0, began: self.now, watched_at: None };
        let entry = self.oracle.streaks.entry(hold.token.to_string());
        let streak = entry.and_modify(|streak| streak.handoffs += 1).or_insert(first);
        let (handoffs, is_over) = (streak.handoffs, streak.handoffs > self.plan.hand_overs);
        streak.watched_at = streak.watched_at.or_else(|| is_over.then_some(self.now));
        if is_over && !self.may_exceed_handoffs(c, hold) {
            self.violated(Check::Overtaking, format!("c{c} is handoff number {handoffs}"));
        } else if handoffs == 0 {
            let since = self.callers[c].wait.expect("the winner has waited").since;
            for waiter in 0..self.callers.len() {
                if waiter != c && !self.has_let_in(waiter, c) {
                    self.count_overtake(waiter, since, hold.lock);
                }
            }
        }
    }

    /// Records the tickets that the requests of process `p` have now.
    pub fn observe_tickets(&mut self, p: usize) {
        let Some(engine) = &self.processes[p].engine else {
            return;
        };
        for caller in self.callers.iter_mut().filter(|caller| caller.habit.process == p) {
            if let (State::Requesting(id), Some(wait)) = (caller.state, &mut caller.wait) {
                wait.ticket = engine.ticket_of(id).or(wait.ticket);
            }
        }
    }

    /// Records that `command` has made a node notify process `receiver`.
    pub fn observe_notice(&mut self, command: &Command, receiver: usize) {
        let Command::Queue(call) = command else {
            return;
        };
        if call.operation == Operation::Leave {
            self.oracle.let_in_at.insert((call.ticket, receiver), self.now);
        }
    }

    /// Returns `true` if `waiter` has given up, and its leave has let in the `winner`. A nearby
    /// winner learns of that before the waiter's request ends.
    fn has_let_in(&self, waiter: usize, winner: usize) -> bool {
        let Some(Wait { ticket: Some(ticket), .. }) = self.callers[waiter].wait else {
            return false;
        };
        let winner = &self.callers[winner];
        let Some(&left_at) = self.oracle.let_in_at.get(&(ticket, winner.habit.process)) else {
            return false;
        };
        // A waiter also leaves a queue to join another, or to make way on its own locker.
        self.may_give_up_at(waiter, left_at)
            && winner.wait.is_some_and(|wait| wait.requested_at < left_at)
    }

    /// Restarts the waits of process `p` whose lock it was granted while it was frozen, from
    /// `frozen_at` until that lock had expired. Such a waiter has had its turn, and goes to the back.
    pub fn observe_expired_grant(&mut self, p: usize, frozen_at: u64) {
        let was_stranded = |k: usize| self.oracle.keys[k].stranded_until > frozen_at;
        for Caller { habit, wait, .. } in &mut self.callers {
            if habit.process == p && habit.lock.each().any(was_stranded) {
                wait.iter_mut().for_each(|wait| wait.forfeited_at = self.now);
            }
        }
    }

    /// Counts the grant of `lock` to a caller that has waited `since` then against waiter `c`.
    fn count_overtake(&mut self, c: usize, since: u64, lock: Lock) {
        let Caller { habit, state: State::Requesting(_), wait: Some(mut wait), .. } =
            self.callers[c]
        else {
            return;
        };
        let is_queued = !matches!(habit.patience, Patience::Trying { .. } | Patience::Unfit { .. });
        // A waiter that has met an outage avoids the queues for a while, and races instead.
        let is_racing = self.oracle.outage_until.is_some_and(|until| wait.since <= until);
        let running_since = self.running_since(c);
        let Some(running_since) = running_since.filter(|_| is_queued && !is_racing) else {
            return;
        };
        let unhindered_at = self.recovered_at().max(self.held_back_until(c));
        let joined_at = wait.requested_at.max(running_since).max(unhindered_at) + self.step();
        let is_later = since > wait.since.max(wait.forfeited_at) + self.step();
        let overtakes = &mut wait.overtakes;
        let is_present = self.now > joined_at.max(overtakes.counted_at + self.absence(c));
        if !(habit.lock.overlaps(lock) && is_later && is_present) {
            return;
        }
        overtakes.keys |= lock.keys & habit.lock.keys;
        // A request for several keys queues for one at a time, and anyone may take the others.
        if habit.lock.kind != LockKind::MultiResource || overtakes.keys == habit.lock.keys {
            *overtakes = Overtakes { count: overtakes.count + 1, counted_at: self.now, keys: 0 };
        }
        let (count, bound) = (overtakes.count, self.occasions(c));
        self.callers[c].wait = Some(wait);
        if count > bound {
            self.violated(Check::Overtaking, format!("c{c} is overtaken {count} times"));
        }
    }

    /// Returns for how long waiter `c` may be absent from the queues on one occasion.
    ///
    /// A waiter that no notice reaches can miss its call, and returns with its next check.
    pub(super) fn absence(&self, c: usize) -> u64 {
        let unnoticed = self.stagger(c).saturating_sub(CALL);
        self.step()
            + if self.plan.lacks_channels() { unnoticed } else { 0 }
            + if self.plan.may_poll() { POLL } else { 0 }
    }

    /// Returns the number of occasions on which later requests may overtake waiter `c`.
    fn occasions(&self, c: usize) -> u64 {
        let (habit, waited_from) =
            (self.callers[c].habit, self.callers[c].wait.map_or(0, |it| it.since));
        let has_timeouts = |p: usize| {
            let mut callers = self.plan.callers.iter().filter(|it| it.process == p);
            callers.any(|it| !matches!(it.patience, Patience::Patient | Patience::Trying { .. }))
        };
        // The waiter joins late after each request ahead of it on its own locker, and a request on
        // any locker can inherit the older rank of one that has timed out.
        let rivals = self.rivals(c).map(|other| self.callers[other].habit.process);
        let excused = rivals.filter(|p| *p == habit.process || has_timeouts(*p)).count() as u64;
        // A request for several keys loses one turn in each period that is too short.
        let periods = match habit.lock.kind {
            LockKind::MultiResource => u64::from((self.plan.ttl / SECOND).ilog2()) + 2,
            _ => 0,
        };
        // The reservation for a stopped waiter expires with its call, before any check can renew it.
        let is_stopped = |it: &usize| {
            let is_short_lived =
                self.plan.processes[self.callers[*it].habit.process].is_short_lived;
            self.running_since(*it).is_none_or(|since| since > waited_from && !is_short_lived)
        };
        let lapses = self.rivals(c).filter(is_stopped).count() as u64;
        // One request may take the lock when it expires, and one may pass the waiter's claim.
        2 + excused + periods + lapses
    }
}
