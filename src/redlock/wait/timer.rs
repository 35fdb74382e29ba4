//! The timers of one waiter.

use crate::types::Time;

/// A reason for a waiter to act. If several are due, the first of them decides.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Timer {
    /// A resting request may start.
    Start,
    /// The lock may be free on a quorum.
    Chance,
    /// A minority has granted the offer, and the other nodes have had their time.
    Yield,
    /// A request for several keys has reserved them for long enough.
    Reserve,
    /// A node may lack the waiter's entry or offer, or a queue may expire or be usable again.
    Refresh,
    /// The keys that are reserved for the waiter would lapse without a sign of life, or those that are
    /// granted to it may be kept for too long.
    Renew,
    /// The waiter has not been called in time, and must track the key.
    Watch,
    /// Too few nodes would report that the lock is free.
    Poll,
    /// A notification may have been lost.
    Recheck,
    /// The request has reached one of its last moments (`deadline.rs`), or must time out.
    Deadline,
}

impl Timer {
    const ALL: [Self; 10] = [
        Self::Start,
        Self::Chance,
        Self::Yield,
        Self::Reserve,
        Self::Refresh,
        Self::Renew,
        Self::Watch,
        Self::Poll,
        Self::Recheck,
        Self::Deadline,
    ];

    /// Returns `true` if a waiter behind the front needs this timer only in case those ahead fail.
    pub(super) fn is_precaution(self) -> bool {
        matches!(self, Self::Chance | Self::Watch | Self::Recheck)
    }

    #[allow(clippy::as_conversions)] // The only way to get a discriminant.
    fn index(self) -> usize {
        self as usize
    }
}

/// The time at which each [`Timer`] fires, or [`Time::NEVER`] if it is stopped.
#[derive(Debug)]
pub(super) struct TimerTable([Time; Timer::ALL.len()]);

impl Default for TimerTable {
    fn default() -> Self {
        Self([Time::NEVER; Timer::ALL.len()])
    }
}

impl TimerTable {
    /// Starts `timer` for the time `at`, or stops it if that is `None`.
    pub(super) fn set(&mut self, timer: Timer, at: impl Into<Option<Time>>) {
        self.0[timer.index()] = at.into().unwrap_or(Time::NEVER);
    }

    /// Makes `timer` fire no later than `at`.
    pub(super) fn advance(&mut self, timer: Timer, at: Time) {
        self.set(timer, self.0[timer.index()].min(at));
    }

    /// Stops all timers except those in `kept`.
    pub(super) fn keep_only(&mut self, kept: &[Timer]) {
        let stopped = Timer::ALL.into_iter().filter(|timer| !kept.contains(timer));
        stopped.for_each(|timer| self.set(timer, None));
    }

    pub(super) fn get(&self, timer: Timer) -> Time {
        self.0[timer.index()]
    }

    pub(super) fn is_due(&self, timer: Timer, now: Time) -> bool {
        self.0[timer.index()] <= now
    }

    /// Returns `true` if `timer` has been started for a time after `now`.
    pub(super) fn is_running(&self, timer: Timer, now: Time) -> bool {
        self.running_until(timer, now).is_some()
    }

    /// Returns when `timer` fires, if it has been started for a time after `now`.
    pub(super) fn running_until(&self, timer: Timer, now: Time) -> Option<Time> {
        Some(self.0[timer.index()]).filter(|at| now < *at && *at != Time::NEVER)
    }

    pub(super) fn first_due(&self, now: Time) -> Option<Timer> {
        Timer::ALL.into_iter().find(|timer| self.is_due(*timer, now))
    }

    /// Returns when the next timer fires.
    pub(super) fn next(&self) -> Time {
        self.0.into_iter().min().unwrap_or(Time::NEVER)
    }

    /// Returns when the next timer fires that is no [precaution](Timer::is_precaution).
    pub(super) fn next_needed(&self) -> Time {
        let needed = Timer::ALL.into_iter().filter(|timer| !timer.is_precaution());
        needed.map(|timer| self.get(timer)).min().unwrap_or(Time::NEVER)
    }
}
