//! Decides which releases serve the wait queue on the nodes.
//!
//! Serving the queue takes a second command, and an uncontended lock must not pay for that. A
//! locker therefore serves it only for keys on which it has recently met other clients. A locker
//! that retakes a lock without a break never meets them, because its acquire directly follows its
//! release, so it serves the queue at intervals to find out.

use std::time::Duration;

use crate::{
    redlock::util::{LeaseId, names},
    types::Time,
};

/// A fixed-size cache of this locker's recent experience with each key.
///
/// Colliding keys evict each other, which can let a request overtake a waiter but never affects
/// safety.
#[derive(Debug)]
pub(super) struct Contention([Record; CAPACITY]);

/// This locker's recent experience with one key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Record {
    key_hash: u64,
    /// The number of further releases that serve the queue.
    credits: u8,
    /// A request until this time retakes the lock, because no waiter can have got it yet.
    retaken_until: Time,
    /// When this locker began to hold the lock without a break.
    held_since: Time,
    /// The latest exclusive lock on the key whose end wakes the local waiters.
    pub(super) holder: Option<LeaseId>,
}

impl Contention {
    /// Returns the record for `key`, evicting that of another key if necessary.
    pub(super) fn of(&mut self, key: &[u8]) -> &mut Record {
        self.of_hash(names::hash(key))
    }

    pub(super) fn of_hash(&mut self, key_hash: u64) -> &mut Record {
        let [low, ..] = key_hash.to_le_bytes();
        let record = &mut self.0[usize::from(low) % CAPACITY];
        if record.key_hash != key_hash {
            *record = Record { key_hash, ..Record::default() };
        }
        record
    }
}

impl Default for Contention {
    fn default() -> Self {
        Self([Record::default(); CAPACITY])
    }
}

impl Record {
    /// Records that another client holds or wants the lock.
    pub(super) fn contended(&mut self) {
        self.credits = CREDITS;
    }

    pub(super) fn is_contended(&self) -> bool {
        self.credits > 0
    }

    /// Returns since when this locker has had the lock, if a request at `now` retakes it.
    pub(super) fn retaken_since(&self, now: Time) -> Option<Time> {
        (now < self.retaken_until).then_some(self.held_since)
    }

    /// Records the release of a lock that this locker has had without a break since `held_since`.
    /// A request before `retaken_until` continues that. Returns `true` if other clients have
    /// recently held or wanted the lock.
    pub(super) fn released(&mut self, held_since: Time, retaken_until: Time) -> bool {
        (self.held_since, self.retaken_until) = (held_since, retaken_until);
        let is_contended = self.is_contended();
        self.credits = self.credits.saturating_sub(1);
        is_contended
    }
}

/// How long a locker may keep retaking a lock before it checks for waiters.
pub(super) const RETAKING_MAX: Duration = Duration::from_millis(50);

/// The number of releases that serve the queue after the last sign of another client. At half load,
/// a run of this many releases without a waiter is rare.
const CREDITS: u8 = 16;

/// The number of keys that are remembered.
const CAPACITY: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contention_is_forgotten_after_releases_without_waiters() {
        let (mut contention, now) = (Contention::default(), Time::from_nanos(1));
        contention.of(b"a").contended();
        let mut release = |key| contention.of(key).released(now, now);
        assert!(!release(b"c"));
        assert_eq!((0..100).filter(|_| release(b"a")).count(), usize::from(CREDITS));
    }
}
