//! Keeps a lock while its work stops: after a loss, after a cancellation, and while the locker closes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use super::Core;
use crate::{
    error::LostReason,
    io::{
        driver::clock,
        service::{held::Held, message::Release},
    },
    redlock::{rules::closing_signal_at, util::LeaseId},
    types::{Stats, Time},
};

/// The guards whose work is stopping, or will have to.
#[derive(Default)]
pub(super) struct Stopping {
    /// The guards that have lost their locks, until they are released.
    lost: BTreeMap<LeaseId, Arc<Held>>,
    /// The releases that wait for cancelled work to stop.
    postponed: BTreeMap<LeaseId, Release>,
    /// The planned steps, earliest first. A step can outlive its guard.
    steps: BTreeSet<(Time, LeaseId, Step)>,
    /// The number of locks that were released after an early signal. The engine sees no loss in them.
    given_up: u64,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Step {
    /// Signals a guard, because the locker's time to close is running out.
    Signal,
    ProlongDefence,
    Release,
}

impl Stopping {
    pub(super) fn next_due(&self) -> Option<Time> {
        self.steps.first().map(|(at, ..)| *at)
    }
}

impl Core {
    pub(super) fn run_stop_steps(&mut self) {
        while let Some(&(at, lease, step)) = self.stopping.steps.first() {
            let now = clock::now();
            if now < at {
                return;
            }
            self.stopping.steps.pop_first();
            match step {
                Step::Signal => {
                    if let Some(holder) = self.holder(lease) {
                        holder.held.signal(LostReason::Closed);
                    }
                }
                Step::ProlongDefence => self.prolong_defence(now, lease),
                Step::Release => {
                    if let Some(release) = self.stopping.postponed.remove(&lease) {
                        self.release(release);
                    }
                }
            }
            self.dispatch_events();
        }
    }

    pub(super) fn stats(&self) -> Stats {
        let mut stats = self.driver.stats();
        stats.lost += self.stopping.given_up;
        stats
    }

    /// Drops all records of the guard of `lease`, which its caller has released or detached.
    pub(super) fn forget_guard(&mut self, lease: LeaseId) {
        let is_closing = self.is_closing;
        if let Some(holder) = self.holder(lease)
            && (holder.was_expiring || is_closing)
            && matches!(holder.held.outcome(), Some(LostReason::NotExtended | LostReason::Closed))
        {
            self.stopping.given_up += 1;
        }
        self.end(lease, LostReason::Released);
        self.stopping.lost.remove(&lease);
        self.flushes.guards.remove(&lease);
    }
}

// Losses.
impl Core {
    pub(super) fn expiring(&mut self, lease: LeaseId) {
        if let Some(holder) = self.holder(lease) {
            holder.was_expiring = true;
            holder.held.wake();
        }
        self.prolong_defence(clock::now(), lease);
    }

    pub(super) fn lost(&mut self, lease: LeaseId, reason: LostReason) {
        if let Some(holder) = self.holder(lease) {
            let held = holder.held.clone();
            self.stopping.lost.insert(lease, held);
        }
        self.end(lease, reason);
        self.prolong_defence(clock::now(), lease);
    }

    pub(super) fn forced(&self, lease: LeaseId) {
        if let Some(held) = self.stopping.lost.get(&lease) {
            held.end(LostReason::Forced);
        }
    }

    /// Keeps others out for a lost or expiring guard, for as long as its work is seen to run.
    pub(super) fn prolong_defence(&mut self, now: Time, lease: LeaseId) {
        let held = match self.holder(lease) {
            Some(holder) => Some(holder.held.clone()),
            None => self.stopping.lost.get(&lease).cloned(),
        };
        if let Some(held) = held
            && held.is_attended()
            && let Some(next) =
                self.driver.engine().prolong_defence(now, lease, held.terms().kept_until)
        {
            self.stopping.steps.insert((next, lease, Step::ProlongDefence));
        }
    }
}

// Cancelled work.
impl Core {
    /// Releases a lock, unless it must be kept and defended while its cancelled work stops.
    pub(super) fn release_or_postpone(&mut self, now: Time, release: Release) {
        match release {
            Release { lease: Some(lease), stopped_by: Some(at), answer: None, .. }
                if now < at && !self.is_closing =>
            {
                self.stopping.postponed.insert(lease, release);
                self.stopping.steps.insert((at, lease, Step::Release));
            }
            _ => self.release(release),
        }
    }

    /// Sends the postponed releases, because the process may be about to exit. The nodes then keep
    /// the keys for the rest of the stop time.
    pub(super) fn send_postponed_releases(&mut self) {
        for release in mem::take(&mut self.stopping.postponed).into_values() {
            self.release(release);
            self.dispatch_events();
        }
    }
}

// Closing.
impl Core {
    /// Ends all requests, and plans the signals with which the guards' work can stop by `deadline`.
    pub(super) fn begin_closing(&mut self, now: Time, deadline: Time) {
        self.is_closing = true;
        self.driver.engine().close(now);
        self.dispatch_events();
        for lease in self.flushes.guards.clone() {
            if let Some(holder) = self.holder(lease) {
                let at = closing_signal_at(now, deadline, holder.held.terms().stop_time);
                self.stopping.steps.insert((at, lease, Step::Signal));
            }
        }
    }

    /// Makes the closing locker wait for the guard of `lease`. A lock without a guard protects no
    /// work, and is given up at once.
    pub(super) fn await_guard(&mut self, lease: LeaseId) {
        if let Some(holder) = self.holder(lease) {
            if holder.held.take() {
                let is_adopted = holder.is_adopted;
                return self.decline(lease, is_adopted, LostReason::Closed);
            }
            holder.held.set_closing();
        }
        self.flushes.guards.insert(lease);
    }
}
