//! Checks that a free lock which a live, fit waiter wants stays idle for a bounded time.

use quorlock::internal::kind::LockKind;

use super::{BLOCK, CALL, Check, GRACE, POLL, Wait, isolation::OVERSIGHT_MAX};
use crate::sim::progress::{
    caller::Caller,
    plan::{Lock, MS, Patience, SECOND},
    process::Life,
    world::World,
};

impl World {
    pub(super) fn check_idle_time(&mut self, c: usize) {
        let Caller { habit, wait: Some(wait), .. } = self.callers[c] else {
            return;
        };
        let is_fit = !matches!(habit.patience, Patience::Unfit { .. });
        let (Some(running_since), Some(free_since)) =
            (self.running_since(c).filter(|_| is_fit), self.free_since(habit.lock))
        else {
            return;
        };
        let outage_until = self.oracle.outage_until.unwrap_or(0);
        let since = free_since.max(wait.since).max(running_since).max(outage_until);
        let since = since.max(self.recovered_at());
        if since >= self.now {
            return;
        }
        // A reservation that has ended still explains its part of the idle time.
        let earlier = if wait.reservation.0 == since { wait.reservation.1 } else { 0 };
        let reservation = self.reservations(c, since).max(earlier);
        self.callers[c].wait = Some(Wait { reservation: (since, reservation), ..wait });
        // A request that is held back still looks at its lock from time to time.
        let oversight = self.held_back_until(c).saturating_sub(since).min(OVERSIGHT_MAX);
        let idle = self.now - since;
        let bound = self.idle_bound(c, free_since) + oversight;
        if idle > bound + reservation {
            let (idle, bound) = (idle / MS, (bound + reservation) / MS);
            let what = format!("c{c} waits for a lock that is free for {idle} ms, over {bound} ms");
            self.violated(Check::Idle, what);
        }
    }

    /// Returns since when `lock` could have been granted, with no other grant on its keys.
    fn free_since(&self, lock: Lock) -> Option<u64> {
        let mut times = lock.each().map(|k| self.key_free_since(Lock::on(lock.kind, k), k));
        match lock.kind {
            LockKind::AnySlot => times.flatten().min(),
            _ => times.try_fold(0, |latest, since| Some(since?.max(latest))),
        }
    }

    fn key_free_since(&self, lock: Lock, k: usize) -> Option<u64> {
        let holds = self.callers.iter().filter_map(|caller| caller.hold(self.time()));
        let holds = holds.filter(|hold| hold.lock.overlaps(lock));
        let key = self.oracle.keys[k];
        let since = key.changed_at.max(key.stranded_until);
        if holds.clone().next().is_none() {
            return Some(since);
        }
        // Room beside the holders is not free while a request of another kind may be next.
        let mut others = self.callers.iter().filter(|caller| {
            caller.habit.lock.overlaps(lock) && !caller.habit.lock.shares_with(lock)
        });
        let since = others.try_fold(since, |since, caller| {
            caller.wait.is_none().then_some(since.max(caller.rested_at))
        });
        since.filter(|_| self.fits_beside(lock, holds))
    }

    /// Returns for how long the lock of caller `c` may stay idle after it is free at `free_since`.
    pub(super) fn idle_bound(&self, c: usize, free_since: u64) -> u64 {
        let (habit, step) = (self.callers[c].habit, self.step());
        // The waiter joins the queues, and then the first waiter takes its turn.
        let mut bound = 2 * step;
        // A waiter ahead can waste one turn if it is unfit or times out, and then joins again.
        let wastes_turn = |it: &usize| self.callers[*it].habit.patience != Patience::Patient;
        bound += self.rivals(c).filter(wastes_turn).count() as u64 * step;
        if let Patience::Impatient { gap, .. } | Patience::Trying { gap } = habit.patience {
            bound += gap + step;
        }
        // Two tries can tie. The leader keeps its nodes until it wins.
        let is_trying =
            |it: &usize| matches!(self.callers[*it].habit.patience, Patience::Trying { .. });
        if self.rivals(c).chain([c]).filter(is_trying).count() > 1 {
            bound += self.tie();
        }
        // A cache learns only of the waiters in a queue, and a full node takes no entries.
        if is_trying(&c) || self.plan.fills_memory() {
            bound += self.plan.lease_cache();
        }
        // One poll finds the lock free, and a second follows if the pollers split the nodes.
        if self.plan.may_poll() {
            bound += 2 * POLL;
        }
        // A waiter that thaws reads old notices of a holder, and gives it time to write back.
        if let Some(thawed) = self.running_since(c).filter(|thawed| *thawed > 0) {
            bound += (thawed + GRACE).saturating_sub(free_since).min(GRACE);
        }
        // If the release notifies nobody who responds, the next waiter acts after its stagger. A
        // call that was made before then must lapse. So must the longer one behind a holder list.
        let has_expired = habit.lock.each().map(|k| self.oracle.keys[k]).any(|key| {
            // A request for several keys queues for one, so a release of another does not call it.
            let is_unnoticed =
                habit.lock.kind == LockKind::MultiResource && key.changed_at <= key.stranded_until;
            let stagger = if is_unnoticed { self.stagger(c) } else { 0 };
            key.stranded_until > 0 && key.stranded_until + stagger >= free_since
        });
        let is_unserved = self.plan.lacks_channels() || has_expired;
        let is_silent = |it: &usize| self.is_silent(*it, free_since, is_unserved);
        let silent = self.rivals(c).filter(is_silent).count() as u64;
        if is_unserved || silent > 0 {
            let has_list =
                |it: usize| self.callers[it].habit.lock.shares_with(self.callers[it].habit.lock);
            bound += self.stagger(c) + if self.rivals(c).any(has_list) { BLOCK } else { CALL };
        }
        // Each stopped waiter is called at most once, and a check then finds that it has lapsed.
        bound + silent * (CALL + self.oracle.round_trip)
    }

    /// Returns `true` if caller `c` may have a queue entry that only a lapsed call removes.
    fn is_silent(&self, c: usize, free_since: u64, is_unserved: bool) -> bool {
        match self.processes[self.callers[c].habit.process].life {
            Life::Running { since } => since > free_since,
            Life::Frozen { .. } => true,
            // A release skips disconnected waiters at once, unless they have been called already.
            Life::Killed { at } => is_unserved || at + BLOCK + self.oracle.round_trip > free_since,
        }
    }

    /// Returns for how long requests for several keys may reserve a key of caller `c` from `since`.
    ///
    /// Such a request reserves its keys for one period after each turn that it misses. The periods
    /// double from 1 s up to the TTL, so each is at most 1 s longer than the wait before it. Once
    /// a request has met a hold, it queues for that key, and has no other turn until the hold ends.
    fn reservations(&self, c: usize, since: u64) -> u64 {
        let reservation = |caller: &Caller| {
            let wait = caller.wait.filter(|_| caller.habit.lock.kind == LockKind::MultiResource)?;
            let mut holds = self.callers.iter().filter_map(|other| other.hold(self.time()));
            let is_pinned =
                holds.any(|it| it.lock.overlaps(caller.habit.lock) && it.since < wait.since);
            let waited = if is_pinned { 0 } else { since.saturating_sub(wait.since) };
            Some((SECOND + waited).min(self.plan.ttl) + self.step())
        };
        self.rivals(c).filter_map(|other| reservation(&self.callers[other])).sum()
    }
}
